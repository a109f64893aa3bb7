//! Tests of the configured path: a directory or a file that is missing, created or replaced.

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::*;

#[test]
fn missing_directory_has_no_pods_until_it_is_created() {
    let mut fixture = Fixture::new();
    fs::remove_dir(fixture.root.path().join("m")).unwrap();
    fixture.start("m");
    fixture.eventually_has(&[]);
    fixture.eventually_problem(Some("does not exist"));
    fs::create_dir(fixture.root.path().join("m")).unwrap();
    fixture.write("a", &manifest("a", "1"));
    fixture.eventually_has(&["a-n 1"]);
    fixture.eventually_problem(None);
    // Remove the directory and create it again.
    fs::remove_dir_all(fixture.root.path().join("m")).unwrap();
    fixture.eventually_has(&[]);
    fs::create_dir(fixture.root.path().join("m")).unwrap();
    fixture.write("a", &manifest("a", "2"));
    fixture.eventually_has(&["a-n 2"]);
}

#[test]
fn directory_with_missing_parents_is_found_when_it_is_created() {
    let mut fixture = Fixture::new();
    fixture.start("x/y/z");
    fixture.eventually_has(&[]);
    fs::create_dir_all(fixture.root.path().join("x/y/z")).unwrap();
    fs::write(fixture.root.path().join("x/y/z/a"), manifest("a", "1")).unwrap();
    fixture.eventually_has(&["a-n 1"]);
}

#[test]
fn replaced_directory_is_read_without_a_gap() {
    let mut fixture = Fixture::new();
    let at = |name: &str| fixture.root.path().join(name);
    for (directory, image) in [("v1", "1"), ("v2", "2")] {
        fs::create_dir(at(directory)).unwrap();
        fs::write(at(directory).join("a"), manifest("a", image)).unwrap();
    }
    // Replace a symlink to a directory.
    symlink("v1", at("link")).unwrap();
    symlink("v2", at("link.new")).unwrap();
    let (link, new_link) = (at("link"), at("link.new"));
    let old = at("v2");
    let new = at("v3");
    fixture.start("link");
    fixture.eventually_has(&["a-n 1"]);
    fs::rename(new_link, link).unwrap();
    fixture.eventually_has(&["a-n 2"]);
    // Replace the target of the symlink.
    fs::create_dir(&new).unwrap();
    fs::write(new.join("a"), manifest("a", "3")).unwrap();
    renameat_with(CWD, &new, CWD, &old, RenameFlags::EXCHANGE).unwrap();
    fixture.eventually_has(&["a-n 3"]);
    fixture.assert_never_missing(|_| true);
}

#[test]
fn update_of_a_kubernetes_volume_is_published() {
    // The files are links through `..data`, which the kubelet replaces.
    let mut fixture = Fixture::new();
    for (version, image) in [("..1", "1"), ("..2", "2")] {
        fs::create_dir(fixture.path(version)).unwrap();
        fixture.write(&format!("{version}/a"), &manifest("a", image));
    }
    symlink("..1", fixture.path("..data")).unwrap();
    symlink("..data/a", fixture.path("a")).unwrap();
    fixture.start("m");
    fixture.eventually_has(&["a-n 1"]);
    symlink("..2", fixture.path("..tmp")).unwrap();
    fs::rename(fixture.path("..tmp"), fixture.path("..data")).unwrap();
    fixture.eventually_has(&["a-n 2"]);
}

#[test]
fn path_can_be_a_file() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.write("b", &manifest("b", "1"));
    fixture.start("m/a");
    fixture.eventually_has(&["a-n 1"]);
    fixture.write(".a", &manifest("a", "2"));
    fs::rename(fixture.path(".a"), fixture.path("a")).unwrap();
    fixture.eventually_has(&["a-n 2"]);
    fixture.write("a", "nothing");
    fixture.eventually("a failure", |fixture| fixture.report().failing == 1);
    assert_eq!(fixture.last(), ["a-n 2"]);
    fixture.write("a", &manifest("a", "3"));
    fixture.eventually_has(&["a-n 3"]);
    // Without the file there are no pods. A directory can replace it.
    fs::remove_file(fixture.path("a")).unwrap();
    fixture.eventually_has(&[]);
    fs::create_dir(fixture.path("a")).unwrap();
    fixture.write("a/x", &manifest("x", "1"));
    fixture.eventually_has(&["x-n 1"]);
}

#[test]
fn path_that_is_neither_directory_nor_file_is_an_error() {
    let mut fixture = Fixture::new();
    let _socket = std::os::unix::net::UnixListener::bind(fixture.path("s")).unwrap();
    let config = ManifestConfig::new(fixture.path("s"), "n".into());
    let source = ManifestSource::spawn(config, |_| panic!("published")).unwrap();
    fixture.source = Some(source);
    fixture.eventually_problem(Some("is neither a directory nor a regular file"));
    assert!(fixture.report().last_scan.is_none());
}

#[test]
fn missing_default_directory_is_no_problem() {
    let mut fixture = Fixture::new();
    let mut config = ManifestConfig::new(fixture.path("missing"), "n".into());
    config.must_exist = false;
    fixture.source = Some(ManifestSource::spawn(config, |_| ()).unwrap());
    fixture.eventually("a first scan", |fixture| fixture.report().last_scan.is_some());
    assert_eq!(fixture.report().path_problem, None);
}
