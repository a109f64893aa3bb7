//! Pins the eBPF programs and maps in the bpf file system, so that other programs can open them by name.
//!
//! Attachments are not pinned, so the kernel detaches the programs when the server exits, even if it is
//! killed.
//!
//! The server locks the directory with its pins. The kernel releases the lock when the process exits. If the
//! directory is locked, another server is running, and this one does not pin. Otherwise, the pins in it are
//! from an earlier server.
//!
//! A server that is about to take over pins in a directory of its own, and moves the pins when the other one
//! has released the lock. It could not pin later, because it drops its capabilities.
//!
//! A loaded eBPF program uses the same map until it is loaded again. So the maps that other programs read
//! stay pinned when the server stops, and the next server continues with them. During a handover, both write
//! the same entries.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use aya::maps::{Map, MapData, MapType};
use pods_api_common::{CgroupEntry, MAP_ENTRIES, map};
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;

const BPFFS: &str = "/sys/fs/bpf";
/// The directory with the pins.
const DIRECTORY: &str = "/sys/fs/bpf/pods-api";
/// Stands between [`DIRECTORY`] and the process ID in the directory of a server that waits for it.
const WAITING: &str = "-next-";
/// The maps that other programs read. The pin [`map::CGROUPS`] has one of the two.
const SHARED: [PinnedMap; 2] = [SMALL_MAP, LARGE_MAP];
const SMALL_MAP: PinnedMap = PinnedMap { name: map::CGROUPS, pin: "pods_cgroups4k", entries: 4096 };
const LARGE_MAP: PinnedMap =
    PinnedMap { name: map::LARGE_CGROUPS, pin: map::LARGE_CGROUPS, entries: MAP_ENTRIES };
/// A second pin of the large map, which becomes [`map::CGROUPS`]. Unlike a new pin, a new name needs no
/// capability.
const SPARE: &str = "spare";
/// `f_type` of the bpf filesystem (statfs(2)).
const BPF_FS_MAGIC: u64 = 0xCAFE_4A11;

/// The name of each map that other programs read, and the pin at which it is opened or created.
pub(super) type SharedPaths = Vec<(&'static str, PathBuf)>;

/// A map that other programs read.
struct PinnedMap {
    /// The name in the programs.
    name: &'static str,
    /// The pin that always has this map.
    pin: &'static str,
    entries: u32,
}

/// Why the server cannot pin.
#[derive(Debug, thiserror::Error)]
pub(super) enum PinsError {
    #[error(
        "/sys/fs/bpf is not a bpf file system, and mounting one failed ({0}), so other programs cannot read the map of \
         cgroups; if they need it, run `mount -t bpf bpf /sys/fs/bpf` on the node (in kind, with `docker exec NODE`), and then delete \
         this pod or restart the service"
    )]
    NoFilesystem(io::Error),
    #[error(
        "another pods-api uses {DIRECTORY}, or did when this one started, so the map there lacks these pods; stop it, \
         and restart this one"
    )]
    Taken,
    #[error("{DIRECTORY}: {0}; correct that, and restart the server")]
    Directory(#[from] io::Error),
}

/// The locked directory. Dropping this removes the pins, except those of the maps that other programs read.
#[derive(Debug)]
pub(super) struct Pins {
    directory: PathBuf,
    /// Where the pins belong, while they are in a directory of their own.
    destination: Option<PathBuf>,
    /// The open directory, which holds the lock.
    _lock: OwnedFd,
}

impl Pins {
    /// Creates and locks the directory. Removes the pins of a server that was killed. `is_successor` is
    /// whether this server will replace a running one.
    pub(super) fn take(is_successor: bool) -> Result<Self, PinsError> {
        mount_filesystem().map_err(PinsError::NoFilesystem)?;
        let directory = Path::new(DIRECTORY);
        remove_abandoned(directory);
        match Self::take_at(directory) {
            Err(PinsError::Taken) if is_successor => {
                // The running server has the directory, so wait for it in another one.
                let waiting = format!("{DIRECTORY}{WAITING}{}", std::process::id());
                let mut pins = Self::take_at(Path::new(&waiting))?;
                pins.destination = Some(directory.to_owned());
                Ok(pins)
            }
            taken => taken,
        }
    }

    /// Moves the pins to where they belong, unless they are there or the previous server still has that
    /// directory.
    pub(super) fn move_into_place(&mut self) -> Result<(), PinsError> {
        let Some(destination) = &self.destination else { return Ok(()) };
        let moved = Self::take_at(destination)?;
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            fs::rename(entry.path(), moved.directory.join(entry.file_name()))?;
        }
        *self = moved;
        Ok(())
    }

    /// Creates and locks a directory, and removes the pins of an earlier server from it, except those of the
    /// shared maps. Fails with [`PinsError::Taken`] if another server has the lock.
    fn take_at(directory: &Path) -> Result<Self, PinsError> {
        if let Err(error) = fs::create_dir(directory)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error.into());
        }

        let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let lock = rustix::fs::open(directory, flags, Mode::empty()).map_err(io::Error::from)?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Err(PinsError::Taken),
            Err(error) => return Err(io::Error::from(error).into()),
        }

        let pins = Self { directory: directory.to_owned(), destination: None, _lock: lock };
        pins.remove_own()?;
        Ok(pins)
    }

    /// Returns the paths of the maps that other programs read. If another map has such a pin, removes the
    /// pin.
    pub(super) fn shared_maps(&self) -> io::Result<SharedPaths> {
        // The usual pin has the small map, unless a server has replaced that by the large one.
        let usual_pin = self.shared_path(map::CGROUPS);
        let kept_entries = keep_if_expected(&usual_pin, &[SMALL_MAP.entries, LARGE_MAP.entries])?;
        let usual_entries = kept_entries.unwrap_or(SMALL_MAP.entries);

        let mut paths = SharedPaths::new();
        for shared in SHARED {
            let own_pin = self.shared_path(shared.pin);
            keep_if_expected(&own_pin, &[shared.entries])?;
            let path = if shared.entries == usual_entries { usual_pin.clone() } else { own_pin };
            paths.push((shared.name, path));
        }
        Ok(paths)
    }

    /// Pins a map by its name in the programs.
    ///
    /// A shared map gets the pin that always has it, beside [`map::CGROUPS`].
    pub(super) fn pin_map(&self, name: &str, map: &Map) -> io::Result<()> {
        let pin = SHARED.iter().find(|shared| shared.name == name).map_or(name, |shared| shared.pin);
        // A reader must find a pin at every moment, so the new pin replaces the old one by a rename.
        let new = self.path("new");
        map.pin(&new).map_err(io::Error::other)?;
        fs::rename(new, self.path(pin))?;

        let needs_spare = name == map::LARGE_CGROUPS
            && size_of_shared_map(&self.shared_path(map::CGROUPS)) != Some(MAP_ENTRIES);
        if needs_spare {
            map.pin(self.path(SPARE)).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Makes the pin [`map::CGROUPS`] name the large map, unless it does.
    pub(super) fn enlarge_shared_map(&self) -> io::Result<()> {
        if self.path(SPARE).exists() {
            fs::rename(self.path(SPARE), self.shared_path(map::CGROUPS))?;
            tracing::warn!(
                entries = MAP_ENTRIES,
                "pods_cgroups was full and is now a larger map; load its readers again"
            );
        }
        Ok(())
    }

    /// Returns the path at which other programs look for a pin.
    fn shared_path(&self, name: &str) -> PathBuf {
        self.destination.as_ref().unwrap_or(&self.directory).join(name)
    }

    /// Returns the path for the pin of a program or map.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Removes all pins except those of the maps that other programs read. In the directory of a server that
    /// waits to take over, removes those, too.
    fn remove_own(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let name = entry.file_name();
            let is_shared = SHARED.iter().any(|shared| name == shared.name || name == shared.pin);
            if !is_shared || self.destination.is_some() {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

/// Removes a pin unless its map has the expected type and one of these sizes. Returns the size if the pin
/// stays.
fn keep_if_expected(path: &Path, sizes: &[u32]) -> io::Result<Option<u32>> {
    let size = size_of_shared_map(path).filter(|size| sizes.contains(size));
    if size.is_none() && path.exists() {
        tracing::warn!(path = %path.display(), "replaced a pinned map of another type");
        fs::remove_file(path)?;
    }
    Ok(size)
}

/// The number of entries that a pinned map can hold, if it has the type in docs/reference/bpf-map.md.
fn size_of_shared_map(path: &Path) -> Option<u32> {
    let info = MapData::from_pin(path).and_then(|map| map.info()).ok()?;
    let has_documented_type = info.map_type().ok()? == MapType::Hash
        && info.key_size() == size_of::<u64>() as u32
        && info.value_size() == size_of::<CgroupEntry>() as u32
        && info.map_flags() == 0;
    has_documented_type.then_some(info.max_entries())
}

impl Drop for Pins {
    fn drop(&mut self) {
        if let Err(error) = self.remove_own() {
            tracing::warn!(%error, directory = %self.directory.display(), "cannot remove the pinned maps");
        }
        if self.destination.is_some() {
            let _ = fs::remove_dir(&self.directory);
        }
    }
}

/// Removes the directories of servers that were killed before they had moved their pins to `directory`.
fn remove_abandoned(directory: &Path) {
    let prefix = format!("{}{WAITING}", directory.display());
    let Ok(entries) = fs::read_dir(BPFFS) else { return };
    for entry in entries.filter_map(Result::ok) {
        let path = entry.path();
        if !path.to_string_lossy().starts_with(&prefix) {
            continue;
        }
        // This fails if the server still runs. Dropping pins that have a destination removes their directory.
        if let Ok(mut pins) = Pins::take_at(&path) {
            pins.destination = Some(directory.to_owned());
            drop(pins);
        }
    }
}

/// Mounts the bpf file system, unless it is mounted. It stays mounted, because other programs may use it.
fn mount_filesystem() -> io::Result<()> {
    if rustix::fs::statfs(BPFFS)?.f_type as u64 != BPF_FS_MAGIC {
        rustix::mount::mount("bpf", BPFFS, "bpf", rustix::mount::MountFlags::empty(), Some(c"mode=0700"))?;
        tracing::info!(path = BPFFS, "mounted the BPF file system");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pins_are_removed_except_that_of_the_shared_map() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path().join("pods-api");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("pods_events"), "left by a killed server").unwrap();
        fs::write(directory.join("pods_cgroups"), "used by other programs").unwrap();
        let names = || -> Vec<_> {
            fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().file_name()).collect()
        };
        let pins = Pins::take_at(&directory).unwrap();
        assert_eq!(names(), ["pods_cgroups"]);
        fs::write(pins.path("pods_events"), "new").unwrap();
        drop(pins);
        assert_eq!(names(), ["pods_cgroups"]);
    }

    #[test]
    fn second_server_does_not_touch_the_pins_of_the_first() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path().join("pods-api");
        let first = Pins::take_at(&directory).unwrap();
        fs::write(first.path("pods_cgroups"), "of the first").unwrap();
        assert!(matches!(Pins::take_at(&directory), Err(PinsError::Taken)));
        assert!(first.path("pods_cgroups").exists());
        drop(first);
        assert!(Pins::take_at(&directory).is_ok());
    }
}
