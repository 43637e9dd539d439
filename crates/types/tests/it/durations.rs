//! Properties of the duration parser.

use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use squall_types::duration::{format, parse};

const UNITS: [(&str, Duration); 6] = [
    ("us", Duration::from_micros(1)),
    ("ms", Duration::from_millis(1)),
    ("s", Duration::from_secs(1)),
    ("m", Duration::from_secs(60)),
    ("h", Duration::from_secs(3_600)),
    ("d", Duration::from_secs(86_400)),
];

/// A number with up to three decimals and a unit, and its value.
fn part() -> impl Strategy<Value = (String, Duration)> {
    (0..100_000_u32, 0..1_000_u32, prop::sample::select(&UNITS[..])).prop_map(|(whole, thousandths, (unit, size))| {
        let text = if thousandths == 0 { format!("{whole}{unit}") } else { format!("{whole}.{thousandths:03}{unit}") };
        (text, size * whole + size * thousandths / 1_000)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_duration_is_the_exact_sum_of_its_parts(parts in prop::collection::vec(part(), 1..5), gap in " ?") {
        let (texts, values): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        prop_assert_eq!(parse(&texts.join(&gap)), Ok(values.into_iter().sum()));
    }

    #[test]
    fn a_number_without_a_unit_is_refused_after_any_part((text, _) in part(), number in 0..1_000_u32) {
        let text = format!("{text}{number}");
        prop_assert!(parse(&text).is_err());
    }

    #[test]
    fn any_text_is_named_in_an_error_or_survives_a_round_trip(text in "[0-9]{0,30}[0-9.smhdnué -]{0,8}") {
        match parse(&text) {
            Ok(duration) => prop_assert_eq!(parse(&format(duration)), Ok(duration)),
            Err(error) => prop_assert!(error.to_string().contains(&text)),
        }
    }
}
