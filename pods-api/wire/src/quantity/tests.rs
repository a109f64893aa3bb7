use super::*;

fn canonical(text: &str) -> String {
    Quantity::parse(text).unwrap().to_string()
}

#[test]
fn canonical_text_is_that_of_kubernetes() {
    for (text, expected) in [
        ("1000m", "1"),
        ("0.5", "500m"),
        ("1024Mi", "1Gi"),
        ("1.5Gi", "1536Mi"),
        ("100m", "100m"),
        ("1Gi", "1Gi"),
        ("1e3", "1e3"),
        ("1000e3", "1e6"),
        ("10e2", "1e3"),
        ("1E3", "1E3"),
        ("12E2", "1200"),
        (".5", "500m"),
        ("5.", "5."),
        ("1E", "1E"),
        ("1024", "1024"),
        ("1000", "1k"),
        ("1500", "1500"),
        ("0", "0"),
        ("0Ki", "0"),
        ("-0", "0"),
        ("0.0", "0"),
        ("-1000m", "-1"),
        ("1023Ki", "1023Ki"),
        ("1048576Ki", "1Gi"),
        ("0.5Ki", "512"),
        ("0.3Ki", "307200m"),
        ("0.1Gi", "107374182400m"),
        ("0.9Gi", "966367641600m"),
        ("1n", "1n"),
        ("0.1n", "1n"),
        ("1e-10", "1e-9"),
        ("-0.1n", "-1n"),
        ("1.0000000001", "1000000001n"),
        ("100000", "100k"),
        ("12345678901234567890", "12345678901234567890"),
        (" 100m ", "100m"),
    ] {
        assert_eq!(canonical(text), expected, "{text}");
    }
}

// Kubernetes assumes that these texts are canonical.
#[test]
fn some_texts_are_kept_as_written() {
    for text in ["+1", "1.500", "1.000500", "+5Ki", "05Ki"] {
        assert_eq!(canonical(text), text);
    }
    assert_eq!(canonical("1.000"), "1");
    assert_eq!(canonical("+1.5"), "1500m");
    assert_eq!(canonical("+8Ki"), "8Ki");
}

#[test]
fn only_binary_quantities_have_a_maximum() {
    let digits = "1234567890123456789012345678901234567891";
    assert_eq!(canonical(digits), digits);
    assert_eq!(canonical(&format!("1{}", "0".repeat(39))), "1e39");
    assert_eq!(canonical("1000E"), "1e21");
    assert_eq!(canonical("100Ei"), "9223372036854775807");
    assert_eq!(canonical("-100Ei"), "-9223372036854775807");
    assert_eq!(canonical("7Ei"), "7Ei");
    assert_eq!(canonical(&format!("{digits}Ki")), "9223372036854775807");
}

#[test]
fn huge_exponents_are_not_expanded() {
    assert_eq!(canonical("1e999999999"), "1e999999999");
    assert_eq!(canonical("1e-999999999"), "1e-9");
    let long = format!("0.{}1", "0".repeat(100_000));
    assert_eq!(canonical(&long), "1n");
    assert_eq!(Quantity::parse("1e99999999999"), Err(QuantityError::Suffix));
}

#[test]
fn sign_or_suffix_without_digits_is_zero() {
    for text in ["+", "-", ".", "m", "Ki", "-m"] {
        assert_eq!(canonical(text), "0", "{text}");
    }
}

#[test]
fn invalid_quantities_are_rejected() {
    assert_eq!(Quantity::parse(""), Err(QuantityError::Empty));
    assert_eq!(Quantity::parse("  "), Err(QuantityError::Empty));
    for text in ["1 Gi", "--1", "1.2.3", "0x10", "1_000", "NaN", "1,5", "é"] {
        assert_eq!(Quantity::parse(text), Err(QuantityError::Format), "{text}");
    }
    for text in ["1e", "1ki", "1K", "1mi", "1Mib", "1kk", "1e1.5", "1e+", "1MM"] {
        assert!(Quantity::parse(text).is_err(), "{text}");
    }
}

#[test]
fn resources_are_rounded_up_to_milli() {
    for (text, expected) in [
        ("0.0001", "1m"),
        ("1.0005", "1001m"),
        ("1.000500", "1001m"),
        ("100u", "1m"),
        ("-0.0001", "-1m"),
        ("1.5", "1500m"),
        ("+1", "+1"),
        ("0.30000000000000004", "301m"),
        ("1999999999n", "2"),
        ("0", "0"),
    ] {
        let mut quantity = Quantity::parse(text).unwrap();
        quantity.round_up_to_milli();
        assert_eq!(quantity.to_string(), expected, "{text}");
    }
}

#[test]
fn comparison_is_by_value() {
    let ascending =
        ["-1Gi", "-1", "-1m", "0", "1n", "1m", "999m", "1", "1023", "1Ki", "1025", "1M", "1Mi", "1e40"];
    let parsed: Vec<_> = ascending.iter().map(|text| Quantity::parse(text).unwrap()).collect();
    assert!(parsed.is_sorted_by(|a, b| a < b));
    assert_eq!(Quantity::parse("1").unwrap(), Quantity::parse("1000m").unwrap());
    assert_eq!(Quantity::parse("-0").unwrap(), Quantity::parse("0").unwrap());
    assert!(!Quantity::parse("-0").unwrap().is_negative());
    assert!(Quantity::parse("-1m").unwrap().is_negative());
}

proptest::proptest! {
    #[test]
    fn canonical_text_parses_to_the_same_quantity(text in "[-+]?[0-9]{0,25}(\\.[0-9]{0,12})?(|n|u|m|k|M|E|Ki|Gi|Ei|e[0-9]{1,2}|E-[0-9])") {
        if let Ok(quantity) = Quantity::parse(&text) {
            let parsed = Quantity::parse(&quantity.to_string()).unwrap();
            proptest::prop_assert_eq!(&parsed, &quantity);
            // A text that was kept is not always canonical, so it can change when it is formatted again.
            if quantity.original.is_none() {
                proptest::prop_assert_eq!(parsed.to_string(), quantity.to_string());
            }
        }
    }
}

#[test]
fn sum_has_the_kind_of_suffix_of_the_first_quantity() {
    let sum = |a: &str, b: &str| Quantity::parse(a).unwrap().plus(&Quantity::parse(b).unwrap()).to_string();
    assert_eq!(sum("100m", "1"), "1100m");
    assert_eq!(sum("500m", "500m"), "1");
    assert_eq!(sum("1Gi", "512Mi"), "1536Mi");
    assert_eq!(sum("0", "0"), "0");
    assert_eq!(sum("1", "-1"), "0");
    assert_eq!(sum("1e100", "1"), "10e99", "too large for a sum");
}

#[test]
fn integer_values_are_rounded_up() {
    for (text, whole_units, thousandths) in [
        ("0", Some(0), Some(0)),
        ("0.1Gi", Some(107_374_183), Some(107_374_182_400)),
        ("100500u", Some(1), Some(101)),
        ("1n", Some(1), Some(1)),
        ("-1500m", Some(-2), Some(-1_500)),
        ("2E", Some(2_000_000_000_000_000_000), None),
        ("1e99999", None, None),
    ] {
        let quantity = Quantity::parse(text).unwrap();
        assert_eq!((quantity.whole_units(), quantity.thousandths()), (whole_units, thousandths), "{text}");
    }
}
