//! Reads kubeconfig files like kubectl, and selects the cluster and the user of the current context.

use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kube_client::config::{AuthInfo, Cluster, Kubeconfig, KubeconfigError};

use super::configuration::FileError;
use crate::util::small_file::check_size;
use crate::wire::spaces;

/// Merges the files, of which there is at least one. The first file that sets a value wins. Skips missing
/// files, unless all are missing.
pub(super) fn read(paths: &[PathBuf]) -> Result<(Cluster, AuthInfo), FileError> {
    let mut merged = Kubeconfig::default();
    let mut missing = Vec::new();
    for path in paths {
        check_size(path).map_err(|error| FileError::new(path, error))?;
        let mut next = match Kubeconfig::read_from(path) {
            Ok(next) => next,
            Err(KubeconfigError::ReadConfig(error, _)) if error.kind() == ErrorKind::NotFound => {
                missing.push(FileError::new(path, error));
                continue;
            }
            Err(KubeconfigError::ReadConfig(error, _)) => return Err(FileError::new(path, error)),
            // The snippet around the error can contain a key or a token.
            Err(KubeconfigError::Parse(error)) => return Err(with_cause(path, error.without_snippet())),
            Err(error) => return Err(FileError::new(path, error)),
        };
        // kubectl writes an empty name into a file without a current context.
        next.current_context.take_if(|name| name.is_empty());
        merged = merged.merge(next).map_err(|error| FileError::new(path, error))?;
    }

    if missing.len() == paths.len() {
        return Err(missing.swap_remove(0));
    }
    select(merged).map_err(|reason| with_cause(&paths[0], reason))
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
fn select(kubeconfig: Kubeconfig) -> Result<(Cluster, AuthInfo), String> {
    let Kubeconfig { clusters, auth_infos, contexts, current_context, .. } = kubeconfig;
    let name = current_context.ok_or("failed to determine current context")?;
    let context = contexts
        .into_iter()
        .find(|named| named.name == name)
        .and_then(|named| named.context)
        .ok_or_else(|| format!("the current context {name:?} is not defined"))?;
    let mut cluster = clusters
        .into_iter()
        .find(|named| named.name == context.cluster)
        .and_then(|named| named.cluster)
        .ok_or_else(|| format!("the cluster {:?} is not defined", context.cluster))?;
    let mut user = auth_infos
        .into_iter()
        .find(|named| Some(&named.name) == context.user.as_ref())
        .and_then(|named| named.auth_info)
        .unwrap_or_default();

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
    // The library has appended each relative path to the directory of its file, so an empty one can end with
    // `/`.
    for path in [
        &mut cluster.certificate_authority,
        &mut user.client_certificate,
        &mut user.client_key,
        &mut user.token_file,
    ] {
        path.take_if(|path| path.is_empty() || path.ends_with('/'));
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
