//! Reads kubeconfig files like kubectl, and selects the cluster and the user of the current context.

use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kube_client::config::{AuthInfo, Cluster};
use pods_api_process::small_file::check_size;
use pods_api_wire::{decode_yaml_text, spaces};
use serde::Deserialize;

use super::configuration::FileError;

/// The parts of a kubeconfig that pods-api uses. The library's type requires each name, while kubectl takes a
/// missing name for the empty one.
#[derive(Deserialize)]
struct Kubeconfig {
    #[serde(rename = "current-context")]
    current_context: Option<String>,
    contexts: Option<Vec<NamedContext>>,
    clusters: Option<Vec<NamedCluster>>,
    users: Option<Vec<NamedUser>>,
    /// Relative paths begin here.
    #[serde(skip)]
    directory: PathBuf,
}

#[derive(Deserialize)]
struct NamedContext {
    name: Option<String>,
    context: Option<KubeconfigContext>,
}

#[derive(Default, Clone, Deserialize)]
struct KubeconfigContext {
    cluster: Option<String>,
    user: Option<String>,
}

#[derive(Deserialize)]
struct NamedCluster {
    name: Option<String>,
    cluster: Option<Cluster>,
}

#[derive(Deserialize)]
struct NamedUser {
    name: Option<String>,
    user: Option<AuthInfo>,
}

impl Kubeconfig {
    fn context(&self, name: &str) -> Option<KubeconfigContext> {
        let named = self.contexts.iter().flatten().find(|named| or_empty(&named.name) == name)?;
        Some(named.context.clone().unwrap_or_default())
    }

    fn cluster(&self, name: &str) -> Option<Cluster> {
        let named = self.clusters.iter().flatten().find(|named| or_empty(&named.name) == name)?;
        let mut cluster = named.cluster.clone().unwrap_or_default();
        self.resolve(&mut cluster.certificate_authority);
        Some(cluster)
    }

    fn user(&self, name: &str) -> Option<AuthInfo> {
        let named = self.users.iter().flatten().find(|named| or_empty(&named.name) == name)?;
        let mut user = named.user.clone().unwrap_or_default();
        for path in [&mut user.client_certificate, &mut user.client_key, &mut user.token_file] {
            self.resolve(path);
        }
        // A command without a slash is found in PATH.
        if let Some(plugin) = &mut user.exec
            && or_empty(&plugin.command).contains('/')
        {
            self.resolve(&mut plugin.command);
        }
        Some(user)
    }

    /// Makes a path independent of this file. An empty path becomes `None`.
    fn resolve(&self, path: &mut Option<String>) {
        let named = path.take().filter(|path| !path.is_empty());
        *path = named.map(|path| self.directory.join(path).to_string_lossy().into_owned());
    }
}

fn or_empty(name: &Option<String>) -> &str {
    name.as_deref().unwrap_or_default()
}

/// Merges the files, of which there is at least one. The first file that sets a value wins. Skips missing
/// files, unless all are missing.
pub(super) fn read(paths: &[PathBuf]) -> Result<(Cluster, AuthInfo), FileError> {
    let mut kubeconfigs = Vec::new();
    let mut missing = Vec::new();
    for path in paths {
        match check_size(path).and_then(|()| std::fs::read(path)) {
            Ok(bytes) => kubeconfigs.extend(parse(path, &bytes)?),
            Err(error) if error.kind() == ErrorKind::NotFound => missing.push(FileError::new(path, error)),
            Err(error) => return Err(FileError::new(path, error)),
        }
    }

    if missing.len() == paths.len() {
        return Err(missing.swap_remove(0));
    }
    select(&kubeconfigs).map_err(|reason| with_cause(&paths[0], reason))
}

/// Parses each YAML document of the file at `path`.
fn parse(path: &Path, bytes: &[u8]) -> Result<Vec<Kubeconfig>, FileError> {
    let text = decode_yaml_text(bytes).map_err(|error| FileError::new(path, error))?;
    // The snippet around the error can contain a key or a token.
    let mut kubeconfigs: Vec<Kubeconfig> =
        serde_saphyr::from_multiple(&text).map_err(|error| with_cause(path, error.without_snippet()))?;
    for kubeconfig in &mut kubeconfigs {
        kubeconfig.directory = path.parent().unwrap_or(path).to_owned();
    }
    Ok(kubeconfigs)
}

/// Adds the probable cause to an error, if the file has one that an editor does not show.
fn with_cause(path: &Path, reason: impl Display) -> FileError {
    let Ok(text) = std::fs::read_to_string(path) else { return FileError::new(path, reason) };
    if text.trim().is_empty() {
        return FileError::new(path, "the file is empty");
    }
    match spaces::find_near(&text, 0) {
        Some((line, space)) => FileError::new(path, format!("{reason}; line {line} has {space}")),
        None => FileError::new(path, reason),
    }
}

/// Returns the cluster and the user of the current context. A user that is not defined has no credentials.
fn select(kubeconfigs: &[Kubeconfig]) -> Result<(Cluster, AuthInfo), String> {
    // kubectl writes an empty name into a file without a current context.
    let mut current_contexts = kubeconfigs.iter().map(|kubeconfig| or_empty(&kubeconfig.current_context));
    let name = current_contexts.find(|name| !name.is_empty()).unwrap_or_default();
    let context = match kubeconfigs.iter().find_map(|kubeconfig| kubeconfig.context(name)) {
        Some(context) => context,
        None if name.is_empty() => return Err("failed to determine current context".to_owned()),
        None => return Err(format!("the current context {name:?} is not defined")),
    };

    let name = or_empty(&context.cluster);
    let cluster = kubeconfigs.iter().find_map(|kubeconfig| kubeconfig.cluster(name));
    let mut cluster = cluster.ok_or_else(|| format!("the cluster {name:?} is not defined"))?;
    let user = kubeconfigs.iter().find_map(|kubeconfig| kubeconfig.user(or_empty(&context.user)));
    let mut user = user.unwrap_or_default();

    remove_empty_fields(&mut cluster, &mut user);
    Ok((cluster, user))
}

/// Sets each empty field to `None`, because kubectl treats the two alike.
fn remove_empty_fields(cluster: &mut Cluster, user: &mut AuthInfo) {
    for text in [
        &mut cluster.server,
        &mut cluster.proxy_url,
        &mut cluster.tls_server_name,
        &mut user.username,
        &mut user.impersonate,
        &mut user.impersonate_uid,
    ] {
        text.take_if(|text| text.is_empty());
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn huge_file_is_not_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(4 << 30).unwrap();
        let error = super::read(&[file.path().to_owned()]).unwrap_err().to_string();
        assert!(error.contains("larger than 32 MiB"), "{error}");
    }

    /// Returns the server and the user name that these files select, or the error.
    fn selected(texts: &[&str]) -> String {
        let directory = tempfile::tempdir().unwrap();
        let paths: Vec<_> = (0..texts.len()).map(|index| directory.path().join(index.to_string())).collect();
        for (path, text) in paths.iter().zip(texts) {
            std::fs::write(path, text).unwrap();
        }
        match super::read(&paths) {
            Ok((cluster, user)) => {
                format!("{} {}", cluster.server.unwrap(), user.username.unwrap_or_default())
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn missing_name_is_the_empty_one() {
        let names = ["", "name: '',", "name: null,"];
        for (current, name) in
            ["", "current-context: '',"].into_iter().flat_map(|it| names.map(|name| (it, name)))
        {
            for context in
                ["context: {}", "context: {cluster: '', user: ''}", "context: {cluster: null}", "x: y"]
            {
                let text = format!(
                    "{{{current} contexts: [{{name: other}}, {{{name} {context}}}],
                      clusters: [{{{name} cluster: {{server: a}}}}], users: [{{{name} user: {{username: b}}}}]}}"
                );
                assert_eq!(selected(&[&text]), "a b", "{text}");
            }
        }
    }

    #[test]
    fn empty_current_context_loses_to_a_later_one_and_selects_no_named_context() {
        let unnamed = "{current-context: '', contexts: [{}], clusters: [{cluster: {server: unnamed}}]}";
        let named =
            "contexts: [{name: n, context: {cluster: n}}]\nclusters: [{name: n, cluster: {server: named}}]";
        assert_eq!(selected(&[named, unnamed]), "unnamed ");
        assert_eq!(selected(&[unnamed, named, "current-context: n"]), "named ");
        assert!(selected(&[named]).ends_with("failed to determine current context"));
    }

    #[test]
    fn invisible_cause_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, cause) in [
            ("\n", "the file is empty"),
            ("kind: Config\ncurrent-context:\u{A0}a\n", "line 2 has a non-breaking space"),
        ] {
            std::fs::write(&file, text).unwrap();
            let error = super::read(&[file.path().to_owned()]).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
