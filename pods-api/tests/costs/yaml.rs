//! The work of the YAML parser grows no faster than its text.

use pods_api::wire::parse_yaml;
use pods_api_testnode::{Need, can_run};

use crate::{COUNTED, TOLERANCE, callgrind};

/// Each text is one of the prefixes, and then one of the pieces many times.
const PREFIXES: [&str; 4] = ["", "[", "{", BLOCK_SCALAR];
const PIECES: [&str; 13] =
    ["[", "{", "- ", "? ", "a: ", "&a ", "*a ", "'", "|\n", "a: b\n", "{? a", "%a\n", "- - a\n"];
const BLOCK_SCALAR: &str = "- |\n  ";

/// The length of the shorter text. The parser looks up to 1,024 characters ahead for the end of a key.
const SHORT_BYTES: usize = 2 << 10;
const GROWTH: usize = 4;

fn is_valid(prefix: &str, piece: &str) -> bool {
    match prefix {
        "" => ["'", "|\n", "a: b\n", "- - a\n"].contains(&piece),
        BLOCK_SCALAR => !["|\n", "a: b\n"].contains(&piece),
        // Nothing closes the bracket.
        _ => false,
    }
}

#[inline(never)]
fn parse_counted(text: &str) -> bool {
    parse_yaml(text.as_bytes()).is_ok()
}

#[test]
fn repetitive_text_needs_linear_work() {
    let cases = PREFIXES.map(|prefix| PIECES.map(|piece| (prefix, piece))).concat();
    for &(prefix, piece) in &cases {
        for bytes in [SHORT_BYTES, GROWTH * SHORT_BYTES] {
            let text = format!("{prefix}{}", piece.repeat(bytes / piece.len()));
            assert_eq!(parse_counted(&text), is_valid(prefix, piece), "{prefix:?}, {piece:?}");
        }
    }
    if std::env::var_os(COUNTED).is_some() || !can_run(&[Need::Program("valgrind")]) {
        return;
    }
    let test = "yaml::repetitive_text_needs_linear_work";
    let instructions = callgrind::instructions_of_each_call(test, COUNTED, "costs::yaml::parse_counted");
    assert_eq!(instructions.len(), 2 * cases.len());
    for (case, &[short, long]) in cases.iter().zip(instructions.as_chunks().0) {
        let growth = long as f64 / short as f64;
        eprintln!("{case:?}: {short} instructions, then {growth:.2} times as many");
        assert!(growth < GROWTH as f64 * (1.0 + TOLERANCE), "{case:?}: {growth:.2}");
    }
}
