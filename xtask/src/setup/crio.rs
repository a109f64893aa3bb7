//! Builds CRI-O from its Go module, into the user's cache. Debian has no package of it.

use anyhow::Result;
use pods_api_testnode::crio::{VERSION, directory};

use crate::cache;
use crate::shell::{download_go_module, go, in_root, run};

/// With these, the only C library that it needs is libseccomp.
const TAGS: &str = "-tags=containers_image_openpgp,exclude_graphdriver_btrfs,seccomp";

/// Builds `crio`, and `pinns`, with which it creates namespaces.
pub(super) fn build() -> Result<()> {
    cache::keep(&directory(), |_, programs| {
        let source = &download_go_module("github.com/cri-o/cri-o", &format!("v{VERSION}"))?;
        let mut cc = in_root("cc");
        cc.args(["pinns/src/pinns.c", "pinns/src/sysctl.c", "-o"]).arg(programs.join("pinns"));
        run(cc.current_dir(source))?;
        // Optimisation would only make the build longer.
        let mut go = go();
        go.args(["build", "-mod=readonly", TAGS, "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-o"]);
        run(go
            .arg(programs)
            .arg("./cmd/crio")
            .envs([("CGO_ENABLED", "1"), ("CGO_CFLAGS", "-O0")])
            .current_dir(source))
    })
}
