//! Lets `--log` name modules by the paths that they have in the releases.

/// The former and the current path of each module that has moved and logs. A longer path comes before its
/// prefix.
const MOVED: [(&str, &str); 14] = [
    ("admin", "app::admin"),
    ("api::kubernetes::agents", "proxy"),
    ("descriptors", "app::descriptors"),
    ("grpc", "api::grpc"),
    ("http", "api::kubernetes"),
    ("http2", "net::http2"),
    ("kernel", "source::kernel"),
    ("lifecycle", "util::lifecycle"),
    ("metrics", "app::metrics"),
    ("runtime::cri", "source::cri::client"),
    ("runtime", "source::cri"),
    ("source::upstream", "source::kubelet"),
    ("tokens", "api::kubernetes::tokens"),
    ("transport", "net::transport"),
];

/// Replaces the former paths in a filter.
pub(super) fn update(filter: &str) -> String {
    let directives = filter
        .split(',')
        .map(|directive| with_current_path(directive).unwrap_or_else(|| directive.to_owned()));
    directives.collect::<Vec<_>>().join(",")
}

/// Rewrites a directive such as `pods_api::grpc=debug`. Returns `None` if it names no module that has moved.
fn with_current_path(directive: &str) -> Option<String> {
    let path = directive.strip_prefix("pods_api::")?;
    for (former, current) in MOVED {
        let Some(rest) = path.strip_prefix(former) else { continue };
        let is_whole_name = rest.is_empty() || rest.starts_with([':', '=']);
        if is_whole_name {
            return Some(format!("pods_api::{current}{rest}"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_paths_select_the_same_modules() {
        for (filter, expected) in [
            ("warn,pods_api::runtime=debug", "warn,pods_api::source::cri=debug"),
            ("pods_api::runtime::cri::error", "pods_api::source::cri::client::error"),
            ("pods_api::http2=off,pods_api::http", "pods_api::net::http2=off,pods_api::api::kubernetes"),
            ("pods_api::source::cri=debug,http=trace", "pods_api::source::cri=debug,http=trace"),
        ] {
            assert_eq!(update(filter), expected);
        }
    }
}
