//! How a build finds its commit.

#[path = "../../commit/src/checkout.rs"]
mod checkout;

use std::fs;
use std::path::Path;

use checkout::{Checkout, git};

/// Makes a commit. Returns its first twelve digits.
fn commit(root: &Path) -> String {
    let command =
        "-c user.name=test -c user.email= commit --no-gpg-sign --no-verify --allow-empty --message=test";
    git(root, &command.split(' ').collect::<Vec<_>>()).unwrap();
    git(root, &["rev-parse", "HEAD"]).unwrap()[..12].to_owned()
}

#[track_caller]
fn assert_next_commit_is_noticed(root: &Path) {
    let files = Checkout::read(root).unwrap().files;
    let contents = || files.iter().map(|file| fs::read(file).ok()).collect::<Vec<_>>();
    let before = contents();
    assert_eq!(commit(root), Checkout::read(root).unwrap().commit);
    assert_ne!(contents(), before, "{files:?}");
}

#[test]
fn commit_is_found_in_a_clone_and_a_worktree_and_nowhere_else() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    assert!(Checkout::read(root).is_none());
    git(root, &["init"]).unwrap();
    assert!(Checkout::read(root).is_none());
    commit(root);
    assert_next_commit_is_noticed(root);
    git(root, &["pack-refs", "--all"]).unwrap();
    assert_next_commit_is_noticed(root);
    git(root, &["worktree", "add", "other"]).unwrap();
    assert_next_commit_is_noticed(&root.join("other"));
    git(root, &["checkout", "--detach"]).unwrap();
    assert_next_commit_is_noticed(root);

    fs::create_dir(root.join("unpacked")).unwrap();
    assert!(Checkout::read(&root.join("unpacked")).is_none());

    // `cargo install --git` adds this file to its checkout.
    fs::write(root.join(".cargo-ok"), "").unwrap();
    let last = commit(root);
    assert_eq!(Checkout::read(root).unwrap().commit, last);
    git(root, &["add", "--force", ".cargo-ok"]).unwrap();
    assert_eq!(Checkout::read(root).unwrap().commit, last + "-dirty");
}
