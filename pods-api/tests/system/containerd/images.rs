//! The runtime says with which image of the spec a container was created.

use pods_api_client::{ContainerCache, Options};

use super::{ContainerdFixture, FOREVER, on_node};
use crate::harness::{Server, Setup, TIMEOUT, cannot_run, eventually};
use crate::support::runtime::node::{ContainerOptions, IMAGE, SandboxOptions, missing};

const UID: &str = "7c0f6a52-0000-4000-8000-00000000d002";
const NEXT_IMAGE: &str = "localhost/test:next";

#[test]
fn container_has_its_image_after_the_spec_has_changed_unless_a_rule_hides_images() {
    if let Some(why) = missing() {
        return cannot_run(&why);
    }
    let mut fixture = ContainerdFixture::new();
    let spec = format!("{{containers: [{{name: a, image: '{NEXT_IMAGE}'}}]}}");
    let manifest = format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: web, uid: {UID}}}\nspec: {spec}\n");
    fixture.server.write_manifest("web.yaml", &manifest);
    let sandbox = fixture.node.run_sandbox(UID, "web-node-1", 0, SandboxOptions::default());
    let id = fixture.node.run_container(&sandbox, &ContainerOptions::new("a", FOREVER));

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let find = |server: &Server| {
        let cache =
            ContainerCache::start(Options::default().socket(server.socket()).fields(["metadata.name"]));
        eventually("the container to have its name", TIMEOUT, || {
            cache.by_id(&id).filter(|found| found.container.as_ref().is_some_and(|it| it.name == "a"))
        })
    };
    // Debian builds containerd 1.7 with a schema of CRI that has the field.
    let reports_image = !fixture.node.kubelet().version().unwrap().starts_with("1.6");
    assert_eq!(find(&fixture.server).image(), Some(if reports_image { IMAGE } else { NEXT_IMAGE }));

    let setup = Setup::new().manifest("web.yaml", &manifest).argument("--allow=uid=0,fields=metadata+status");
    assert_eq!(find(&on_node(setup, &fixture.node).start()).image(), None);
}
