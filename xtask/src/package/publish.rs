//! `cargo xtask publish`: pushes the image and the chart of a release to an OCI registry.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use pods_api_testnode::programs::helm;

use super::{ReleaseFiles, VERSION};
use crate::setup::{self, Purpose};
use crate::shell::{in_root, read_output, run, say, succeeds, target};

/// The arguments of `cargo xtask publish`.
#[derive(Args)]
pub(crate) struct PublishArguments {
    /// Such as registry.example/team. The image goes to pods-api below it, and the chart to charts/pods-api.
    registry: String,
    /// The files of `cargo xtask release` [default: target/packages].
    #[arg(long, value_name = "DIRECTORY")]
    files: Option<PathBuf>,
    /// The registry has no TLS.
    #[arg(long)]
    plain_http: bool,
}

/// Compares both before it pushes either. The chart comes last, so that it never names a missing image.
pub(crate) fn execute(arguments: &PublishArguments) -> Result<()> {
    let registry = arguments.registry.trim_start_matches("oci://").trim_end_matches('/');
    // skopeo would send a name without a host to its default registry.
    let host = registry.split('/').next().filter(|host| host.contains(['.', ':']) && !host.ends_with(':'));
    ensure!(host.is_some(), "{registry:?} must begin with a host, as registry.example/team does");
    let files = ReleaseFiles::read(&arguments.files.clone().unwrap_or_else(|| target().join("packages")))?;
    setup::ensure(Purpose::Publish)?;
    let scratch = tempfile::tempdir()?;
    let charts = format!("oci://{registry}/charts");
    let command = |program: &Path, words: &[&str]| {
        let mut command = in_root("timeout");
        command.args(["--foreground", "30m"]).arg(program).args(words).current_dir(&scratch);
        command
    };
    let skopeo = |words: &[&str]| command("skopeo".as_ref(), words);
    let helm = helm();
    let plain = format!("--plain-http={}", arguments.plain_http);
    let verify = format!("tls-verify={}", !arguments.plain_http);
    let manifest = |name: &str| {
        let output = skopeo(&["inspect", "--raw", &format!("--{verify}"), name]).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        let is_absent =
            ["manifest unknown", "name unknown", " not found"].iter().any(|it| error.contains(it));
        ensure!(
            output.status.success() || is_absent,
            "cannot read {name}; check the name, and log in: {error}"
        );
        Ok(output.status.success().then_some(output.stdout))
    };

    run(command("tar".as_ref(), &["-xf"]).arg(files.find(".tgz")?))?;
    let path = scratch.path().join("pods-api/values.yaml");
    let repository = format!("repository: {registry}/");
    fs::write(&path, fs::read_to_string(&path)?.replace("repository: localhost/", &repository))?;
    let archive = format!("oci-archive:{}", files.find(".tar")?.display());
    let [image, chart] = ["", "charts/"].map(|path| format!("docker://{registry}/{path}pods-api:{VERSION}"));
    let packed = manifest(&archive)?.context("the archive has no image")?;
    fs::write(scratch.path().join("manifest"), &packed)?;
    let digest = read_output(&mut skopeo(&["manifest-digest", "manifest"]))?;
    let pinned = format!("{registry}/pods-api:{VERSION}@{}", digest.trim());
    // As a value, the digest would outlast `--reuse-values`, and override a user's own tag.
    let path = scratch.path().join("pods-api/Chart.yaml");
    fs::write(&path, format!("annotations:\n  pods-api/image: {pinned}\n{}", fs::read_to_string(&path)?))?;
    let published = manifest(&image)?;
    let has_chart = manifest(&chart)?.is_some();
    let is_same = published.as_ref().is_none_or(|published| *published == packed);
    ensure!(is_same, "{image} has other bytes; raise the version");
    if has_chart {
        // Helm's archives contain the time of their creation, so this compares their files.
        let pull = ["pull", &format!("{charts}/pods-api"), "--version", VERSION, &plain];
        run(command(&helm, &pull).args(["--untar", "--untardir=old"]))?;
        let is_same = succeeds(&mut command("diff".as_ref(), &["-r", "pods-api", "old/pods-api"]));
        ensure!(is_same, "{chart} has other bytes; raise the version");
    }

    if published.is_none() {
        let copy = ["copy", "--all", "--preserve-digests", &format!("--dest-{verify}"), &archive, &image];
        run(&mut skopeo(&copy))?;
    }
    if !has_chart {
        read_output(&mut command(&helm, &["package", "pods-api"]))?;
        run(&mut command(&helm, &["push", &format!("pods-api-{VERSION}.tgz"), &charts, &plain]))?;
    }
    let plain = if arguments.plain_http { " --plain-http" } else { "" };
    say("the registry has this image, and its chart; install them with the command below it");
    println!("{pinned}");
    println!("helm install pods-api {charts}/pods-api --version {VERSION} --namespace kube-system{plain}");
    Ok(())
}
