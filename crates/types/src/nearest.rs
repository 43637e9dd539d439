//! Suggests the closest match for a mistyped name.

/// Longer names are not compared, because the time grows with the product of the lengths.
const LONGEST: usize = 256;

/// Returns the candidate that is closest to `name`, ignoring case, if at most a third of the characters differ. The
/// first candidate wins a tie.
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let name = fold(name)?;
    candidates
        .into_iter()
        .filter_map(|candidate| Some((typo_distance(&name, &fold(candidate)?)?, candidate)))
        .min_by_key(|&(distance, _)| distance)
        .map(|(_, candidate)| candidate)
}

fn fold(name: &str) -> Option<String> {
    (name.len() <= LONGEST).then(|| name.chars().flat_map(char::to_lowercase).collect())
}

/// Returns the edit distance, or `None` if it is too large for a typo. Swapping adjacent characters is one edit.
fn typo_distance(a: &str, b: &str) -> Option<usize> {
    let (a_len, b_len) = (a.chars().count(), b.chars().count());
    let longer = a_len.max(b_len);
    let limit = (longer.max(3) / 3).min(longer.saturating_sub(1));
    if a_len.abs_diff(b_len) > limit {
        return None;
    }
    Some(strsim::osa_distance(a, b)).filter(|&distance| distance <= limit)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn apart(a: &str, b: &str) -> usize {
        strsim::osa_distance(a, b)
    }

    #[test]
    fn distances_match_known_values() {
        let known = [
            ("", "", 0),
            ("", "abc", 3),
            ("kitten", "sitting", 3),
            ("flaw", "lawn", 2),
            ("sentences", "sentnces", 1),
            ("count", "cuont", 1),
            ("abcd", "acbd", 1),
            ("ca", "abc", 3),
        ];
        for (a, b, expected) in known {
            assert_eq!(apart(a, b), expected, "{a} {b}");
        }
    }

    #[test]
    fn the_nearest_candidate_wins_and_the_first_wins_a_tie() {
        assert_eq!(nearest("sentense", ["words", "sentences", "sentence"]), Some("sentence"));
        assert_eq!(nearest("bolt-0", ["bolt-1", "bolt-2"]), Some("bolt-1"));
    }

    #[test]
    fn case_is_ignored() {
        assert_eq!(nearest("SENTENCES", ["words", "sentences"]), Some("sentences"));
        assert_eq!(nearest("A", ["b", "a"]), Some("a"));
    }

    #[test]
    fn distant_candidates_are_not_suggested() {
        assert_eq!(nearest("a", ["b", "c"]), None);
        assert_eq!(nearest("split", ["count"]), None);
        assert_eq!(nearest("", ["ab"]), None);
        assert_eq!(nearest("abcdef", ["abcxyz"]), None);
        assert_eq!(nearest("x", []), None);
    }

    #[test]
    fn a_third_of_a_name_may_be_mistyped() {
        assert_eq!(nearest("abcdxy", ["abcdef"]), Some("abcdef"));
        assert_eq!(nearest("ab", ["ac"]), Some("ac"));
    }

    #[test]
    fn very_long_names_are_ignored() {
        let long = "a".repeat(LONGEST + 1);
        assert_eq!(nearest(&long, [long.as_str()]), None);
        assert_eq!(nearest("a", [long.as_str()]), None);
    }

    #[test]
    fn distance_counts_characters_not_bytes() {
        assert_eq!(apart("é", "e"), 1);
        assert_eq!(nearest("größe", ["grösse", "große"]), Some("große"));
        assert_eq!(nearest("ÉTÉ", ["été"]), Some("été"));
    }

    #[test]
    fn the_longest_name_that_is_compared_is_found() {
        let name = "a".repeat(LONGEST);
        let with_typo = format!("{}b", &name[1..]);
        assert_eq!(nearest(&with_typo, [name.as_str()]), Some(name.as_str()));
    }

    proptest! {
        #[test]
        fn no_candidate_is_nearer_than_the_one_that_is_offered(name in "[ab]{1,6}", others in proptest::collection::vec("[ab]{1,6}", 0..6)) {
            let suggestion = nearest(&name, others.iter().map(String::as_str));
            if let Some(suggestion) = suggestion {
                prop_assert!(others.iter().all(|other| apart(&name, suggestion) <= apart(&name, other)));
                prop_assert!(apart(&name, suggestion) <= name.len().max(suggestion.len()).max(3) / 3);
            }
            prop_assert!(!others.contains(&name) || suggestion == Some(name.as_str()));
        }

        #[test]
        fn a_distance_is_symmetric_zero_for_equals_and_at_most_the_longer(a in "[abc]{0,8}", b in "[abc]{0,8}") {
            prop_assert_eq!(apart(&a, &b), apart(&b, &a));
            prop_assert_eq!(apart(&a, &b) == 0, a == b);
            prop_assert!(apart(&a, &b) <= a.len().max(b.len()));
            prop_assert!(apart(&a, &b) >= a.len().abs_diff(b.len()));
        }

        #[test]
        fn a_single_typo_is_always_found(name in "[a-z]{3,12}", at in 0usize..12, other in "[a-z]") {
            let at = at % name.len();
            let with_typo = format!("{}{}{}", &name[..at], other, &name[at + 1..]);
            prop_assert_eq!(nearest(&with_typo, [name.as_str()]), Some(name.as_str()));
        }
    }
}
