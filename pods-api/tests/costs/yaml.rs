//! The work of the YAML parser, and that of the checks of a manifest, grow no faster than the text.

use pods_api_sources::manifest::{Origin, decode};
use pods_api_testnode::{Need, can_run};
use pods_api_wire::parse_yaml;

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

/// Manifests in which `ENTRIES` stands for the entries of a map.
const MANIFESTS: [&str; 4] = [
    "metadata: {name: a, labels: {ENTRIES}}\nspec: {containers: [{name: c, image: i}]}",
    "metadata: {name: a, annotations: {ENTRIES}}\nspec: {containers: [{name: c, image: i}]}",
    "metadata: {name: a}\nspec: {nodeSelector: {ENTRIES}, containers: [{name: c, image: i}]}",
    "metadata: {name: a}\nspec: {containers: [{name: c, image: i, resources: {limits: {ENTRIES}}}]}",
];

#[inline(never)]
fn manifest_counted(text: &str) {
    let origin = Origin { node_name: &"node".into(), path: "/a.yaml".as_ref() };
    decode(text.as_bytes(), origin, |_| String::new()).unwrap();
}

#[test]
fn large_map_of_a_manifest_needs_linear_work() {
    for manifest in MANIFESTS {
        for count in [500, GROWTH * 500] {
            let entries: Vec<_> = (0..count).map(|number| format!("a.example/k{number:04}: '1'")).collect();
            let manifest = manifest.replace("ENTRIES", &entries.join(", "));
            manifest_counted(&format!("apiVersion: v1\nkind: Pod\n{manifest}"));
        }
    }
    if std::env::var_os(COUNTED).is_some() || !can_run(&[Need::Program("valgrind")]) {
        return;
    }
    let test = "yaml::large_map_of_a_manifest_needs_linear_work";
    let instructions = callgrind::instructions_of_each_call(test, COUNTED, "costs::yaml::manifest_counted");
    assert_eq!(instructions.len(), 2 * MANIFESTS.len());
    for (manifest, &[short, long]) in MANIFESTS.iter().zip(instructions.as_chunks().0) {
        let growth = long as f64 / short as f64;
        assert!(growth < GROWTH as f64 * (1.0 + TOLERANCE), "{manifest}: {growth:.2}");
    }
}
