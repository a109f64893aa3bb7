//! Finds environment variables that look like flags of `serve` but set none, because they are misspelt.

use std::ffi::OsString;

use clap::Args as _;

use super::{ServeArgs, StandbyArgs};

const PREFIX: &str = "PODS_API_";
/// Prefixes of variables that the build and the tests read.
const OTHER_PREFIXES: [&str; 2] = ["PODS_API_BUILD_", "PODS_API_TEST_"];

/// An environment variable that begins with `PODS_API_` but sets no flag.
#[derive(Debug)]
pub(crate) struct UnknownVariable {
    pub name: String,
    /// The variable with the most similar name that sets a flag.
    pub nearest: String,
}

/// Returns the unknown variables of this process.
pub(crate) fn unknown_variables() -> Vec<UnknownVariable> {
    find_unknown(std::env::vars_os().map(|(name, _)| name))
}

fn find_unknown(names: impl Iterator<Item = OsString>) -> Vec<UnknownVariable> {
    let commands =
        [ServeArgs::augment_args, StandbyArgs::augment_args].map(|add| add(clap::Command::new("pods-api")));
    let known: Vec<_> = commands
        .iter()
        .flat_map(clap::Command::get_arguments)
        .filter_map(|flag| flag.get_env()?.to_str())
        .collect();
    let is_ours =
        |name: &str| name.starts_with(PREFIX) && !OTHER_PREFIXES.iter().any(|other| name.starts_with(other));
    let mut unknown: Vec<_> = names
        .filter_map(|name| name.into_string().ok())
        .filter(|name| is_ours(name) && !known.contains(&&**name))
        .filter_map(|name| {
            let nearest = known.iter().min_by_key(|known| strsim::levenshtein(known, &name))?;
            Some(UnknownVariable { nearest: (*nearest).to_owned(), name })
        })
        .collect();
    unknown.sort_by(|a, b| a.name.cmp(&b.name));
    unknown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_variables_are_named_with_the_nearest_flag() {
        let names = ["PODS_API_SOKET", "PODS_API_SOCKET", "PODS_API_BUILD_EBPF", "PODS_API_TEST_X", "HOME"];
        let unknown = find_unknown(names.into_iter().map(OsString::from));
        let [unknown] = &unknown[..] else { panic!("{unknown:?}") };
        assert_eq!((&*unknown.name, &*unknown.nearest), ("PODS_API_SOKET", "PODS_API_SOCKET"));
        let nearest = |name: &str| find_unknown([name.into()].into_iter())[0].nearest.clone();
        assert_eq!(nearest("PODS_API_MANIFEST"), "PODS_API_MANIFESTS");
        assert_eq!(nearest("PODS_API_ALLOWED"), "PODS_API_ALLOW");
    }
}
