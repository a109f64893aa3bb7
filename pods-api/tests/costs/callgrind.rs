//! Runs a test under callgrind and reads the number of instructions of each function.

use std::collections::HashMap;
use std::process::Command;

use tempfile::TempDir;

/// The numbers of each function.
#[derive(Debug, Default)]
pub(crate) struct Profile {
    functions: HashMap<String, FunctionCost>,
}

#[derive(Debug, Default)]
struct FunctionCost {
    calls: u64,
    /// Includes the functions that this function calls.
    instructions: u64,
}

/// Runs one test under callgrind. The environment variable is set during this run.
pub(crate) fn profile(test: &str, variable: &str) -> Profile {
    let directory = run(test, variable, &[]);
    Profile::parse(&std::fs::read_to_string(directory.path().join("callgrind.out")).unwrap())
}

/// As [`profile`], but returns the instructions of each call of one function. `function` is its whole path.
pub(crate) fn instructions_of_each_call(test: &str, variable: &str, function: &str) -> Vec<u64> {
    let directory =
        run(test, variable, &[format!("--zero-before={function}"), format!("--dump-after={function}")]);
    (1..)
        .map_while(|call| {
            std::fs::read_to_string(directory.path().join(format!("callgrind.out.{call}"))).ok()
        })
        .map(|dump| dump.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok()).unwrap())
        .collect()
}

/// Returns the directory with the output of callgrind.
fn run(test: &str, variable: &str, options: &[String]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("callgrind.out");
    let output = Command::new("valgrind")
        .arg("--tool=callgrind")
        .args(options)
        .arg(format!("--callgrind-out-file={}", file.display()))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .env(variable, "1")
        .output()
        .expect("valgrind is installed by cargo xtask setup --for test");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    directory
}

impl Profile {
    /// The mean number of instructions in a call of a function. `name` is the end of the function's name.
    pub(crate) fn instructions_per_call(&self, name: &str) -> f64 {
        let found: Vec<_> = self.functions.iter().filter(|(function, _)| function.ends_with(name)).collect();
        let [(_, counts)] = found[..] else { panic!("{name} is not unique: {found:?}") };
        assert!(counts.calls > 0, "{name} was not called");
        counts.instructions as f64 / counts.calls as f64
    }

    /// Parses the output of callgrind. Each function has a line with its own instructions for each source
    /// line, and after `calls=` a line with the instructions of these calls. The name of a function is
    /// written only the first time, together with a number.
    fn parse(text: &str) -> Self {
        let mut profile = Self::default();
        let mut names: HashMap<&str, &str> = HashMap::new();
        let (mut function, mut callee) = ("", "");
        for line in text.lines() {
            if let Some(reference) = line.strip_prefix("fn=") {
                function = resolve(&mut names, reference);
            } else if let Some(reference) = line.strip_prefix("cfn=") {
                callee = resolve(&mut names, reference);
            } else if let Some(calls) = line.strip_prefix("calls=") {
                let calls: u64 = calls.split(' ').next().and_then(|calls| calls.parse().ok()).unwrap();
                profile.functions.entry(callee.to_owned()).or_default().calls += calls;
            } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
                // The position in the source, and the instructions.
                let cost = line.split(' ').nth(1).and_then(|cost| cost.parse::<u64>().ok());
                let function = profile.functions.entry(function.to_owned()).or_default();
                function.instructions += cost.unwrap_or_default();
            }
        }
        profile
    }
}

fn resolve<'a>(names: &mut HashMap<&'a str, &'a str>, reference: &'a str) -> &'a str {
    match reference.split_once(' ') {
        Some((number, name)) => {
            names.insert(number, name);
            name
        }
        None => names[reference],
    }
}

#[test]
fn instructions_of_calls_are_added_to_the_caller() {
    let text = "fn=(1) main\n1 5\ncfn=(2) a::work\ncalls=2 7\n+3 100\n* 4\n\nfn=(2)\n7 60\ncfn=(3) b\ncalls=1 9\n8 40\n";
    let profile = Profile::parse(text);
    assert_eq!(profile.instructions_per_call("::work"), 50.0);
    assert_eq!(profile.functions["main"].instructions, 109);
    assert_eq!(profile.functions["b"].calls, 1);
}
