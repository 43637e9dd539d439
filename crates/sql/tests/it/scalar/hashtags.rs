//! Tests of hashtag extraction.

use squall_sql::hashtags;

#[test]
fn finds_words_in_any_script() {
    let texts: [(&str, &[&str]); 21] = [
        ("#col·lecció", &["col·lecció"]),
        ("#ラ〜メン #ア・イ #צה״ל", &["ラ〜メン", "ア・イ", "צה״ל"]),
        ("❤️#love and/#or 1.5/#half", &["love", "or", "half"]),
        ("example.org/見て、#タグ", &["タグ"]),
        ("#rust", &["rust"]),
        ("so #Rust, much #speed!", &["rust", "speed"]),
        ("（#東京）は＃晴れ。", &["東京"]),
        ("今日は ＃晴れ。", &["晴れ"]),
        ("#한국어 #русский #ΕΛΛΗΝΙΚΆ", &["한국어", "русский", "ελληνικά"]),
        ("#हिन्दी", &["हिन्दी"]),
        ("#العربية، #עברית", &["العربية", "עברית"]),
        ("#ไทยแลนด์", &["ไทยแลนด์"]),
        ("#می\u{200C}خواهم\u{200C} و", &["می\u{200C}خواهم"]),
        ("#snake_case #a1 #1a #2026goals", &["snake_case", "a1", "1a", "2026goals"]),
        ("(#a)[#b]\"#c\"/#d-#e'#f", &["a", "b", "c", "d", "e", "f"]),
        ("#it's", &["it"]),
        ("#a.b #c-d", &["a", "c"]),
        ("#love❤️", &["love"]),
        ("🔥#hot🔥", &["hot"]),
        ("\n#first\t#second", &["first", "second"]),
        ("#𝔣𝔯𝔞𝔨 #𐐀", &["𝔣𝔯𝔞𝔨", "𐐨"]),
    ];
    for (text, tags) in texts {
        assert_eq!(hashtags(text), tags, "{text:?}");
    }
}

#[test]
fn ignores_text_that_only_resembles_a_hashtag() {
    let texts = [
        "",
        "#",
        "# tag",
        "#!",
        "#1 #2026 #٣ #①",
        "#_ #__1",
        "a#b",
        "日本#東京",
        "é#b e\u{301}#b",
        "5#a _#a",
        "it&#39;s &#x27;s &#amp;",
        "#️⃣ #⃣ #⃣key",
        "#🔥",
        "example.org/#top",
        "(sub.example.co.uk:8080/a/b?c=#top)",
        "#http://example.org #Ⅷ #Ⓐ",
        "https://example.org/a#b",
        "HTTP://EXAMPLE.ORG/?q=1&#b",
        "see https://example.org/#/a(#b)#c",
        "textohttps://t.co/x#b",
        "www.example.org/#b",
        "(www.example.org/ä#b)",
    ];
    for text in texts {
        assert_eq!(hashtags(text), [""; 0], "{text:?}");
    }
}

#[test]
fn a_url_ends_at_white_space() {
    assert_eq!(hashtags("http://t.co/x#no #yes"), ["yes"]);
    assert_eq!(hashtags("http://t.co/x#no\u{3000}#yes"), ["yes"]);
    assert_eq!(hashtags("#www.x #http #https"), ["www", "http", "https"]);
    assert_eq!(hashtags("awww.#cute"), ["cute"]);
}

#[test]
fn a_tag_followed_by_a_sign_is_dropped() {
    assert_eq!(hashtags("##x ###y"), ["x", "y"]);
    assert_eq!(hashtags("#one#two #three"), ["three"]);
    assert_eq!(hashtags("#1#two"), [""; 0]);
}

#[test]
fn folds_case_and_normalises_accents() {
    assert_eq!(hashtags("#Straße #STRASSE #strasse"), ["strasse"]);
    assert_eq!(hashtags("#Caf\u{E9} #cafe\u{301} #CAFÉ"), ["café"]);
    assert_eq!(hashtags("#ΟΔΟΣ #οδος #οδοσ"), ["οδοσ"]);
    assert_eq!(hashtags("#İstanbul #istanbul #ISTANBUL"), ["i\u{307}stanbul", "istanbul"]);
}

#[test]
fn returns_each_tag_once() {
    assert_eq!(hashtags("#b #a #B #a"), ["b", "a"]);
    let many: String = (0..100).map(|n| format!("#t{} ", n % 50)).collect();
    assert_eq!(hashtags(&many).len(), 50);
    assert_eq!(super::eval("hashtags('#b #a #B')::text"), Ok("{b,a}".into()));
}
