//! Lets `--log` name modules by the paths that they have in the releases.

/// The former and the current path of each module that has moved and logs. A longer path comes before its prefix.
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
    let update_one = |directive: &str| {
        let path = directive.strip_prefix("pods_api::")?;
        MOVED.iter().find_map(|(former, current)| {
            let rest =
                path.strip_prefix(former).filter(|rest| rest.is_empty() || rest.starts_with([':', '=']))?;
            Some(format!("pods_api::{current}{rest}"))
        })
    };
    let directives =
        filter.split(',').map(|directive| update_one(directive).unwrap_or_else(|| directive.to_owned()));
    directives.collect::<Vec<_>>().join(",")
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
