//! Checks statements of the documentation.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use crate::harness::{BINARY, root, succeed};
use crate::support::documents::{expect_generated, read};

/// The source files of each crate of the server.
pub(crate) const SOURCE_DIRECTORIES: [&str; 9] = [
    "pods-api/process/src",
    "pods-api/net/src",
    "pods-api/wire/src",
    "pods-api/core/src",
    "pods-api/sources/src",
    "pods-api/kubernetes/src",
    "pods-api/proxy/src",
    "pods-api/cli/src",
    "pods-api/src",
];

#[test]
fn page_of_flags_is_the_help_of_the_server() {
    let help = succeed(
        std::process::Command::new(BINARY).args(["serve", "--help"]).env_clear().env("COLUMNS", "100"),
    );
    let help: String = help.lines().flat_map(|line| [line.trim_end(), "\n"]).collect();
    let page = format!("# Flags\n\nThis is the output of `pods-api serve --help`.\n\n```text\n{help}```\n");
    expect_generated("docs/reference/flags.md", &page);
}

#[test]
fn list_of_commands_is_the_help_of_the_program() {
    const TABLE_HEAD: &str = "| Command | Description |\n|---|---|\n";
    // At this width, each command has one line.
    let help = succeed(std::process::Command::new(BINARY).arg("--help").env_clear().env("COLUMNS", "1000"));
    let (_, commands) = help.split_once("\nCommands:\n").unwrap();

    let old_page = read("docs/guides/inspect.md");
    let (text, _) = old_page.split_once(TABLE_HEAD).expect("the page ends with the table");
    let mut page = [text, TABLE_HEAD].concat();
    for line in commands.lines().take_while(|line| !line.is_empty()) {
        let (name, description) = line.trim_start().split_once(' ').unwrap();
        if name != "help" {
            page.extend(["| `pods-api ", name, "` | ", description.trim(), " |\n"]);
        }
    }

    expect_generated("docs/guides/inspect.md", &page);
}

/// Returns the source files below a directory, without files that contain only tests and their helpers.
fn production_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        if name == "tests" || name == "testing" {
            continue;
        }
        if path.is_dir() {
            files.extend(production_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

/// Returns the other modules of its crate that a file uses, each with the line. Ignores the unit tests at
/// its end.
fn imports(source: &str) -> Vec<(usize, &str)> {
    let (source, _) = source.split_once("\n#[cfg(test)]\nmod tests {").unwrap_or((source, ""));
    let lines = source.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with("//"));
    lines
        .flat_map(|(index, line)| line.split("crate::").skip(1).map(move |path| (index + 1, path)))
        .map(|(line, path)| (line, path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap()))
        .collect()
}

/// Applies to each crate whose root page has a table of layers. The compiler checks the imports between crates.
#[test]
fn modules_import_only_modules_of_lower_layers() {
    let mut problems = Vec::new();
    for directory in SOURCE_DIRECTORIES {
        let library = read(&format!("{directory}/lib.rs"));
        let layers: HashMap<&str, usize> = library
            .lines()
            .filter_map(|line| {
                let (layer, rest) = line.strip_prefix("//! | ")?.split_once(" | `")?;
                Some((rest.split_once('`')?.0, layer.parse().ok()?))
            })
            .collect();
        if layers.is_empty() {
            continue;
        }

        let sources = root().join(directory);
        for file in production_files(&sources) {
            let path = file.strip_prefix(&sources).unwrap().to_str().unwrap();
            let module = path.split('/').next().unwrap().trim_end_matches(".rs");
            if module == "lib" || module == "main" {
                continue;
            }
            let Some(layer) = layers.get(module) else {
                problems.push(format!("{directory}/{path}: lib.rs has no layer for {module}"));
                continue;
            };
            for (line, imported) in imports(&std::fs::read_to_string(&file).unwrap()) {
                if imported != module && layers.get(imported).is_none_or(|other| other <= layer) {
                    problems.push(format!("{directory}/{path}:{line}: {module} must not import {imported}"));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn each_crate_of_the_server_denies_unsafe_code_and_new_threads() {
    for directory in SOURCE_DIRECTORIES {
        let library = read(&format!("{directory}/lib.rs"));
        for lint in ["#![deny(unsafe_code)]", "#![cfg_attr(not(test), deny(clippy::disallowed_methods))]"] {
            assert!(library.lines().any(|line| line == lint), "{directory}/lib.rs lacks {lint}");
        }
    }
}

#[test]
fn imports_are_found_outside_of_comments_and_tests() {
    let source = "\n#[cfg(test)]\nmod tests;\nuse crate::pod::Pod;\n// crate::app\nfn f(a: crate::wire::A, b: crate::access::B) {}\n\n\
                  #[cfg(test)]\nmod tests {\n    use crate::cli;\n}\n";
    assert_eq!(imports(source), [(4, "pod"), (6, "wire"), (6, "access")]);
}
