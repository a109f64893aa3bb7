//! A pipeline upgrades the image with one command. A bad image is rolled back, and the agents notice neither.

use std::thread;

use pods_api_testnode::Image;

use super::*;

const PROGRAM: &str = "/usr/local/bin/pods-api";
const PIPELINE: &str = "--reuse-values --wait --rollback-on-failure";

pub(super) fn run(fleet: &Fleet) {
    let installed = concat!("localhost/pods-api:", env!("CARGO_PKG_VERSION"));
    let dying = image_that_dies();
    for node in [&fleet.control_plane, &fleet.worker] {
        node.import_image(dying.path()).unwrap();
        deployed::tag_image(node, "next");
    }
    let standbys =
        || fleet.kubectl("get pods -A --selector=app.kubernetes.io/name=pods-api-standby --output=name");
    let first_standbys = standbys();
    let expect_rollback = |round: &str, result: Result<String, String>| {
        let message = result.unwrap_err();
        assert!(message.contains("has been rolled back"), "{message}");
        expect_image(fleet, installed);
        assert_eq!(standbys(), first_standbys, "{round}: the old standbys stay");
        fleet.expect_current(round);
    };

    thread::scope(|scope| {
        let upgrade = scope
            .spawn(|| guards::upgrade(fleet, &format!("{PIPELINE} --timeout=45s --set=image.tag=missing")));
        expect_doctor(&fleet.worker, "pods-api", Err("or run helm rollback"));
        expect_rollback("missing", upgrade.join().unwrap());
    });
    let flags = format!("{PIPELINE} --timeout=75s --set=image.tag=dies,minReadySeconds=40");
    expect_rollback("dies", guards::upgrade(fleet, &flags));

    guards::upgrade(fleet, &format!("{PIPELINE} --timeout=5m --set=image.tag=next")).unwrap();
    expect_image(fleet, "localhost/pods-api:next");
    fleet.expect_current("next");
    expect_doctor(&fleet.worker, "pods-api", Ok("ready to take over"));
    fleet.expect_no_line("refused");
}

/// Waits until each node has only a server and a standby with this image.
fn expect_image(fleet: &Fleet, image: &str) {
    retry(&format!("four pods with {image}"), || {
        let images = fleet.kubectl(
            "get pods -A --selector=pods-api/endpoint --output=jsonpath={..spec.containers[0].image}",
        );
        if images.split(' ').eq([image; 4]) { Ok(()) } else { Err(images) }
    });
}

/// Writes an image whose server and standby become ready, and are killed 15 s after their start.
fn image_that_dies() -> tempfile::NamedTempFile {
    let script = r#""$0" "$@" & /bin/busybox sleep 15; kill -KILL $!; exit 1"#;
    let mut image = Image::new("localhost/pods-api:dies", &["/bin/busybox", "sh", "-c", script, PROGRAM])
        .with_variable("PODS_API_ADMIN", "127.0.0.1:9477");
    let [stripped, archive] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
    succeed(Command::new("objcopy").args(["--strip-all", BINARY]).arg(stripped.path()));
    for library in pods_api_testnode::shared_libraries(BINARY.as_ref()).unwrap() {
        image.file(&library, &fs::read(&library).unwrap()).unwrap();
    }
    for (path, source) in [(PROGRAM, stripped.path()), ("/bin/busybox", "/bin/busybox".as_ref())] {
        image.file(path.as_ref(), &fs::read(source).unwrap()).unwrap();
    }
    image.write(archive.path()).unwrap();
    archive
}
