//! Checks that the flags, variables, metrics, files and commands that the documentation names exist.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pulldown_cmark::{Event, Options, Parser, Tag};

use crate::documents::SOURCE_DIRECTORIES;
use crate::harness::{BINARY, Setup, root};
use crate::support::documents::{manual_pages, pages_in};

/// Flags of other programs that the documentation names without their commands.
const FOREIGN_FLAGS: [&str; 2] = ["--pod-manifest-path", "--symbols"];
/// The alerts for Prometheus.
const ALERTS: &str = "deploy/prometheus/alerts.yaml";
/// The start of the table in `docs/reference/metrics.md`.
const TABLE_HEAD: &str = "| Metric | Type | Meaning |\n|---|---|---|\n";
/// Crates whose names begin like that of a metric.
const CRATES: [&str; 2] = ["pods_api_client", "pods_api_common"];
/// A label, an annotation and an API version whose names look like paths.
const KEYS: [&str; 3] = ["pods-api/view", "pods-api/host-alias", "core/v1"];
/// The variables of the build.
const BUILD_VARIABLES: [&str; 2] = ["PODS_API_BUILD_EBPF", "PODS_API_BUILD_COMMIT"];

/// A page of the documentation.
struct Page {
    path: PathBuf,
    text: String,
}

impl Page {
    /// Returns the pages at the top level, in `docs/`, and those beside the code that the manual links.
    fn all() -> Vec<Self> {
        let directories = ["", "examples/clients", "examples/shipper", "pods-api/core/src/pod/status"];
        let pages = directories.into_iter().flat_map(pages_in).chain(manual_pages());
        pages.map(|path| Self { text: fs::read_to_string(&path).unwrap(), path }).collect()
    }

    fn events(&self) -> Parser<'_> {
        Parser::new_ext(&self.text, Options::ENABLE_TABLES)
    }

    /// The parts of the prose in backquotes.
    fn inline_code(&self) -> Vec<String> {
        let code = |event| if let Event::Code(code) = event { Some(code.into_string()) } else { None };
        self.events().filter_map(code).collect()
    }

    /// The commands after a prompt in code blocks. A backslash continues a line.
    fn block_commands(&self) -> Vec<String> {
        let text = self.text.replace("\\\n", "");
        let lines =
            text.lines().filter_map(|line| line.strip_prefix("$ ").or_else(|| line.strip_prefix("# ")));
        lines.map(str::to_owned).collect()
    }

    /// The targets of links to other pages and files.
    fn links(&self) -> Vec<String> {
        let links = self.events().filter_map(|event| match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                Some(dest_url.into_string())
            }
            _ => None,
        });
        links.filter(|target| !target.starts_with("http")).collect()
    }

    /// The fragments by which links can refer to the headings.
    fn fragments(&self) -> BTreeSet<String> {
        let headings = self.text.lines().filter(|line| line.starts_with('#'));
        let fragment = |heading: &str| -> String {
            let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            title
                .chars()
                .filter(|character| character.is_alphanumeric() || "-_".contains(*character))
                .collect()
        };
        headings.map(fragment).collect()
    }
}

/// Returns the words of a text that begin with `prefix`. A word consists of letters, digits and the
/// characters in `others`.
fn words<'a>(text: &'a str, prefix: &str, others: &str) -> Vec<&'a str> {
    let words =
        text.split(|character: char| !character.is_ascii_alphanumeric() && !others.contains(character));
    words.filter(|word| word.starts_with(prefix) && word.len() > prefix.len()).collect()
}

/// Checks every page, and fails with a list of all problems.
#[track_caller]
fn check_pages(problems: impl Fn(&Page) -> Vec<String>) {
    let found: Vec<_> = Page::all()
        .iter()
        .flat_map(|page| {
            problems(page).into_iter().map(|problem| format!("{}: {problem}", page.path.display()))
        })
        .collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// The PATH with the programs of this build.
fn search_path() -> OsString {
    let programs = Path::new(BINARY).parent().unwrap().to_owned();
    assert!(programs.join("xtask").exists(), "no xtask: build the whole workspace first");
    let path = std::env::var_os("PATH").unwrap();
    std::env::join_paths([programs].into_iter().chain(std::env::split_paths(&path))).unwrap()
}

/// Returns the help texts of a program and all its commands.
fn help(path: &OsStr, command: &[&str]) -> String {
    let program =
        Command::new(command[0]).env("PATH", path).args(&command[1..]).arg("--help").output().unwrap();
    let mut text = String::from_utf8(program.stdout).unwrap();
    let commands =
        text.split_once("\nCommands:\n").map(|(_, commands)| commands.to_owned()).unwrap_or_default();
    for line in commands.lines().take_while(|line| !line.is_empty()) {
        // The descriptions of commands are indented more.
        let name = line.strip_prefix("  ").and_then(|line| line.split(' ').next()).unwrap_or_default();
        if !name.is_empty() && name != "help" {
            text += &help(path, &[command, &[name]].concat());
        }
    }
    text
}

#[test]
fn documented_flags_and_variables_exist() {
    let path = search_path();
    let help = help(&path, &["pods-api"]) + &help(&path, &["xtask"]);
    let flags: BTreeSet<_> = words(&help, "--", "-").into_iter().chain(FOREIGN_FLAGS).collect();
    let variables: BTreeSet<_> = words(&help, "PODS_API_", "_").into_iter().chain(BUILD_VARIABLES).collect();
    assert!(flags.len() > 40 && variables.len() > 20, "{flags:?}\n{variables:?}");
    check_pages(|page| {
        let code = page.inline_code();
        let code = code.iter().filter(|code| code.starts_with('-'));
        let unknown_flags = code.flat_map(|code| words(code, "--", "-")).filter(|flag| !flags.contains(flag));
        let named = words(&page.text, "PODS_API_", "_").into_iter();
        unknown_flags.chain(named.filter(|name| !variables.contains(name))).map(str::to_owned).collect()
    });
}

/// Returns a command that only parses the arguments of a documented one. `None` if that is of another
/// program.
fn parsing_command(text: &str) -> Option<Vec<String>> {
    // A number stands for the output of another command, which is always a process ID.
    let text = match text.split_once("$(") {
        Some((before, rest)) => format!("{before}1{}", rest.split_once(')')?.1),
        None => text.to_owned(),
    };
    // Optional parts are in brackets. The rest of the line can be another command.
    let words =
        shlex::split(&text)?.into_iter().take_while(|word| !word.starts_with(['[', '|', '&', '<', '>']));
    let words: Vec<_> = words.collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let command = match &words[..] {
        ["cargo", "xtask", arguments @ ..] if !arguments.is_empty() => {
            [&["xtask", "--parse-only"], arguments].concat()
        }
        // With --help, the program only checks its other arguments. After `--`, it would be the name of a
        // pod.
        ["pods-api", _, ..] => [words.split(|word| *word == "--").next()?, &["--help"]].concat(),
        _ => return None,
    };
    Some(command.into_iter().map(str::to_owned).collect())
}

#[test]
fn documented_commands_are_only_parsed() {
    for (text, expected) in [
        ("cargo xtask test -- cluster::failover", Some("xtask --parse-only test -- cluster::failover")),
        ("cargo xtask bench [--quick]", Some("xtask --parse-only bench")),
        ("pods-api lookup --pid $(pidof -s httpd) > file", Some("pods-api lookup --pid 1 --help")),
        ("pods-api get pods -- web", Some("pods-api get pods --help")),
        ("kubectl delete pods", None),
    ] {
        assert_eq!(parsing_command(text).map(|words| words.join(" ")).as_deref(), expected, "{text}");
    }
}

#[test]
fn documented_commands_exist() {
    let path = search_path();
    check_pages(|page| {
        let problem = |text: String| {
            let words = parsing_command(&text)?;
            let output = Command::new(&words[0]).env("PATH", &path).args(&words[1..]).output().unwrap();
            (!output.status.success())
                .then(|| format!("`{text}`: {}", String::from_utf8_lossy(&output.stderr)))
        };
        page.inline_code().into_iter().chain(page.block_commands()).filter_map(problem).collect()
    });
}

#[test]
fn documented_files_exist() {
    check_pages(|page| {
        let directory = page.path.parent().unwrap();
        let mut missing = Vec::new();
        for link in page.links() {
            let (file, fragment) = link.split_once('#').unwrap_or((&link, ""));
            let path = if file.is_empty() { page.path.clone() } else { directory.join(file) };
            let exists = path.exists()
                && (fragment.is_empty() || {
                    let text = fs::read_to_string(&path).unwrap();
                    Page { path, text }.fragments().contains(fragment)
                });
            if !exists {
                missing.push(format!("link to {link}"));
            }
        }
        // Modules are named by their path in their crate, without the extension. The crate's directory can come first.
        let directories = ["", "pods-api", "pods-api/tests"].into_iter().chain(SOURCE_DIRECTORIES);
        let directories: Vec<_> = directories.map(|path| root().join(path)).collect();
        for code in page.inline_code() {
            let is_path = code
                .chars()
                .all(|character| character.is_ascii_lowercase() || "._-/0123456789".contains(character));
            let Some((first, rest)) = code.split_once('/').filter(|(first, _)| is_path && !first.is_empty())
            else {
                continue;
            };
            let mut parents = directories.iter().filter(|parent| parent.join(first).is_dir()).peekable();
            let exists = |parent: &PathBuf| {
                let paths = [parent.join(&code), parent.join(first).join("src").join(rest)];
                paths.iter().any(|path| path.exists() || path.with_extension("rs").exists())
            };
            if first != "target"
                && !KEYS.contains(&&*code)
                && parents.peek().is_some()
                && !parents.any(exists)
            {
                missing.push(format!("`{code}`"));
            }
        }
        missing
    });
}

/// Returns the names of a metric's labels, as in `{a,b}`. `None` if the scrape has no sample of the metric.
fn labels(scrape: &str, name: &str) -> Option<String> {
    let sample = scrape.lines().find_map(|line| {
        let rest = line.strip_prefix(name)?.trim_start_matches("_count");
        rest.starts_with([' ', '{']).then_some(rest)
    })?;
    // Each second part is the value of a label.
    let names: String = sample.split('"').step_by(2).collect();
    Some(names.split_once(' ')?.0.replace('=', "").replace("{}", ""))
}

/// Returns the page about metrics, made from the names and help texts of a server with every source and
/// socket. A metric without a sample keeps the labels that it has in `old_page`.
fn metrics_page(old_page: &str) -> String {
    let files = tempfile::tempdir().unwrap();
    let path = |name: &str| files.path().join(name).display().to_string();
    // The sources need not answer.
    let kubeconfig = "{apiVersion: v1, kind: Config, current-context: c,
        contexts: [{name: c, context: {cluster: c, user: u}}],
        clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}], users: [{name: u, user: {token: t}}]}";
    fs::write(path("kubeconfig"), kubeconfig).unwrap();
    let server = Setup::new()
        .kubernetes()
        .argument("--sources=apiserver,upstream,manifest,cri")
        .argument(&format!("--kubeconfig={}", path("kubeconfig")))
        .argument(&format!("--kubelet-socket={}", path("kubelet.sock")))
        .argument(&format!("--cri-socket={}", path("cri.sock")))
        .listen();
    let (_, scrape) = server.http("/metrics");

    let mut rows = BTreeSet::new();
    let mut help = "";
    for line in scrape.lines() {
        if let Some((_, text)) = line.strip_prefix("# HELP ").and_then(|line| line.split_once(' ')) {
            help = text.trim_end_matches('.');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|line| line.split_once(' '))
        {
            let old_labels = || {
                let (_, rest) = old_page.split_once(&format!("| `{name}{{"))?;
                Some(format!("{{{}", rest.split_once('`')?.0))
            };
            let labels = labels(&scrape, name).or_else(old_labels).unwrap_or_default();
            rows.insert(format!("| `{name}{labels}` | {kind} | {help} |\n"));
        }
    }
    let (introduction, _) = old_page.split_once(TABLE_HEAD).expect("the page ends with the table");
    [introduction, TABLE_HEAD].concat() + &rows.into_iter().collect::<String>()
}

#[test]
fn metrics_page_is_current_and_documented_metrics_exist() {
    let committed = root().join("docs/reference/metrics.md");
    let old_page = fs::read_to_string(&committed).unwrap();
    let page = metrics_page(&old_page);
    if old_page != page {
        let new = Path::new(env!("CARGO_TARGET_TMPDIR")).join("metrics.md");
        fs::write(&new, &page).unwrap();
        panic!("the metrics have changed; run: cp {} {}", new.display(), committed.display());
    }
    let names = |text: &str| -> BTreeSet<String> {
        let names = ["pods_api_", "kubelet_pod_"].into_iter().flat_map(|prefix| words(text, prefix, "_"));
        names.map(str::to_owned).collect()
    };
    let mut known = names(page.split_once(TABLE_HEAD).unwrap().1);
    let alerts = names(&fs::read_to_string(root().join(ALERTS)).unwrap());
    assert!(alerts.len() > 3 && alerts.is_subset(&known), "{ALERTS} has {alerts:?}");
    known.extend(CRATES.map(str::to_owned));
    check_pages(|page| names(&page.text).difference(&known).cloned().collect());
}
