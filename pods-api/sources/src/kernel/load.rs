//! Loads, attaches and pins the eBPF programs that `build.rs` has embedded. Runs once, before the server
//! starts its threads.
//!
//! Existing cgroups are added to the maps after the programs are attached, so that no cgroup is missed in
//! between.

use std::error::Error;
use std::io;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use aya::maps::{Map, MapData, MapError};
use aya::programs::{ProgramError, RawTracePoint};
use aya::{Ebpf, EbpfLoader};
use aya_log::EbpfLogger;
use pods_api_common::map;
use pods_api_core::cgroup::path::CgroupRoot;
use rustix::io::Errno;
use tracing::{debug, info, warn};

use super::ebpf_maps::EbpfMaps;
use super::exits::ExitWatcher;
use super::hierarchy::Hierarchy;
use super::logger::ToTracing;
use super::map_sizes::MapSizes;
use super::object::{EbpfProgram, PEER_PROGRAM, PROGRAMS};
use super::offsets::{self, Globals};
use super::pins::{Pins, PinsError, SharedPaths};
use super::processes::ProcessMaps;
use super::ring::EventRing;
use super::scan::scan;
use super::scope::{NodeScope, has_initial_pids, sees_pods};
use super::shared_maps::SharedMaps;
use super::skips::Skips;
use super::status::{EbpfState, EbpfStatus};
use super::sweep::ProcessSweeper;
use super::unavailable::{self, EbpfUnavailable};
use super::{logger, object, seed};

/// Whether the server uses eBPF.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum EbpfMode {
    /// Use eBPF if possible.
    Auto,
    /// Fail to start without eBPF.
    Require,
    /// Do not use eBPF.
    Off,
}

/// The configuration of the eBPF programs.
#[derive(Debug, Clone)]
pub struct EbpfConfig {
    /// Whether to use them.
    pub mode: EbpfMode,
    /// The size of the ring buffer. Rounded up to a power of two of pages.
    pub ring_bytes: u32,
    /// Whether to pin the programs and maps, so that other programs can open them by name.
    pub is_pinned: bool,
    /// The cgroup below which pods are searched. Its owner creates the cgroups of pods.
    pub cgroup_root: CgroupRoot,
}

/// The default size of the ring buffer. It holds the events of 5,000 containers that end at once, or of 1,200
/// new cgroups.
pub const DEFAULT_RING_BYTES: u32 = 512 << 10;

/// The attached programs, and the maps that the server uses. Dropping all parts detaches the programs.
pub struct KernelPrograms {
    /// The events of the programs.
    pub ring: EventRing,
    /// The map that other programs can read.
    pub map: EbpfMaps,
    /// The status for metrics and readiness.
    pub status: Arc<EbpfStatus>,
    pub processes: Arc<ProcessMaps>,
    pub sweeper: ProcessSweeper,
    /// Watches the first processes of containers.
    pub exits: ExitWatcher,
}

/// The compiled programs, and the values with which they are loaded on this node.
struct LoadPlan {
    object: &'static [u8],
    globals: Globals,
    mount_id: u64,
    sizes: MapSizes,
    /// The configured size of the ring buffer.
    ring_bytes: u32,
}

/// The maps, and the programs that are not loaded yet.
struct CreatedMaps {
    ebpf: Ebpf,
    /// The size of the ring buffer for which there was enough memory.
    ring_bytes: u32,
}

/// The directory with the pins, or why the server cannot pin. `Ok(None)` if it is configured not to pin.
type PinsResult = Result<Option<Pins>, PinsError>;

/// The attached programs, while `ebpf` still has all maps.
struct AttachedPrograms {
    ebpf: Ebpf,
    ring_bytes: u32,
    logger: Option<EbpfLogger<ToTracing>>,
    skips: Skips,
    pins: Option<Pins>,
    pins_problem: Option<String>,
    /// See [`EbpfStatus::lacks_pins`].
    lacks_pins: bool,
}

/// Loads and attaches the eBPF programs. `is_successor` is whether this server will replace a running one.
///
/// Returns their state, for reports, and the programs. If they cannot be loaded, the server usually runs
/// without them: this logs the reason, and returns it as the state, with `None`. Only if the configuration
/// requires the programs, the reason is the error of this function.
pub fn load_as_configured(
    config: &EbpfConfig,
    is_successor: bool,
) -> Result<(EbpfState, Option<KernelPrograms>), EbpfUnavailable> {
    let error = match load_programs(config, is_successor) {
        Ok(programs) => return Ok((Ok(programs.status.clone()), Some(programs))),
        Err(error) if config.mode == EbpfMode::Require => return Err(error),
        Err(error) => error,
    };

    // The user can have chosen this with a flag or in the build. Then it is not a warning.
    if matches!(error, EbpfUnavailable::Off | EbpfUnavailable::NotBuilt) {
        info!(reason = %error, "eBPF is not used");
    } else {
        warn!(reason = %error, "eBPF is not used; exits come only from the runtime, and callers are identified by /proc");
    }
    Ok((Err(error), None))
}

/// Loads and attaches the programs.
///
/// # Errors
/// The programs cannot be loaded. The error says what to change.
pub fn load(config: &EbpfConfig) -> Result<KernelPrograms, Box<dyn Error>> {
    Ok(load_programs(config, false)?)
}

/// Checks that this node can run the programs, attaches them, and prepares their maps for the server.
fn load_programs(config: &EbpfConfig, is_successor: bool) -> Result<KernelPrograms, EbpfUnavailable> {
    if config.mode == EbpfMode::Off {
        return Err(EbpfUnavailable::Off);
    }
    let started = Instant::now();
    let object = object::embedded().ok_or(EbpfUnavailable::NotBuilt)?;
    let hierarchy = unavailable::check_system()?;

    // The programs learn about the kernel, the node and the machine from their globals.
    let mut globals = offsets::of_running_kernel()?;
    let scope = NodeScope::read(&hierarchy, &config.cgroup_root).map_err(other)?;
    globals.extend(scope.globals());
    let sizes = MapSizes::of_this_machine();
    globals.push(("ENDED_SLOTS", sizes.ended));

    let plan = LoadPlan { object, globals, mount_id: scope.mount_id, sizes, ring_bytes: config.ring_bytes };
    let attached = attach_and_pin(&plan, config, is_successor)?;
    distribute_maps(attached, &scope, hierarchy, &config.cgroup_root, started)
}

/// Creates the maps, loads and attaches the programs, and pins both if the configuration asks for that. The
/// server works without pins, so a failure to pin is no error.
fn attach_and_pin(
    plan: &LoadPlan,
    config: &EbpfConfig,
    is_successor: bool,
) -> Result<AttachedPrograms, EbpfUnavailable> {
    let (directory, CreatedMaps { mut ebpf, ring_bytes }) = if config.is_pinned {
        create_maps_with_pins(plan, is_successor)?
    } else {
        (Ok(None), create_maps(plan, &[])?)
    };
    let logger = logger::take(&mut ebpf);
    let skips = load_and_attach(&mut ebpf)?;

    // `directory` is where the maps are pinned. It is `Ok(None)` if pinning is off.
    let pinned = match directory {
        Ok(Some(pins)) => pin(&mut ebpf, pins).map(Some),
        Ok(None) => Ok(None),
        Err(reason) => Err(reason),
    };
    let pins_problem = pinned.as_ref().err().map(ToString::to_string);
    // Whether the failure to pin makes the server report eBPF as degraded.
    let lacks_pins = match pinned {
        Ok(_) => false,
        // If the BPF file system is not mounted, other programs cannot read an outdated map from it either.
        // So this counts only with `--ebpf require`, which asks for the pinned map.
        Err(PinsError::NoFilesystem(_)) => config.mode == EbpfMode::Require,
        Err(_) => true,
    };
    if let Some(error) = &pins_problem {
        warn!(error, "cannot pin the maps of the eBPF programs");
    }

    let pins = pinned.ok().flatten();
    Ok(AttachedPrograms { ebpf, ring_bytes, logger, skips, pins, pins_problem, lacks_pins })
}

/// Locks the directory in which the maps are pinned, and creates the maps. Reuses the maps that an earlier
/// server has pinned there for other programs to read.
///
/// Returns the directory and the maps. If the directory or its maps cannot be used, creates only new maps,
/// and returns the reason in place of the directory. Fails only if that is impossible, too.
fn create_maps_with_pins(
    plan: &LoadPlan,
    is_successor: bool,
) -> Result<(PinsResult, CreatedMaps), EbpfUnavailable> {
    let (pins, shared_maps) = match take_pins(is_successor) {
        Ok(taken) => taken,
        Err(reason) => {
            let maps = create_maps(plan, &[])?;
            return Ok((Err(reason), maps));
        }
    };

    match create_maps(plan, &shared_maps) {
        Ok(maps) => Ok((Ok(Some(pins)), maps)),
        Err(error) => {
            let reason = PinsError::Directory(io::Error::other(error.to_string()));
            let maps = create_maps(plan, &[])?;
            Ok((Err(reason), maps))
        }
    }
}

/// Loads all programs, and then attaches those with a tracepoint. Returns the counts of their skipped runs.
fn load_and_attach(ebpf: &mut Ebpf) -> Result<Skips, EbpfUnavailable> {
    for program in &PROGRAMS {
        load_program(ebpf, program.name)?;
    }
    load_program(ebpf, PEER_PROGRAM)?;

    let mut skips = Skips::default();
    for program in &PROGRAMS {
        attach_program(ebpf, program)?;
        let descriptor = raw_tracepoint(ebpf, program.name)?.fd().map_err(other)?;
        skips.add(descriptor.as_fd(), program.repair);
    }
    Ok(skips)
}

/// Takes the maps from the attached programs, adds the existing cgroups and processes to them, and gives each
/// map to the part of the server that uses it. `started` is when the loading began, for the log.
fn distribute_maps(
    attached: AttachedPrograms,
    scope: &NodeScope,
    hierarchy: Hierarchy,
    root: &CgroupRoot,
    started: Instant,
) -> Result<KernelPrograms, EbpfUnavailable> {
    let AttachedPrograms { mut ebpf, ring_bytes, logger, skips, pins, pins_problem, lacks_pins } = attached;
    let pins = Arc::new(Mutex::new(pins));

    // Take the maps only after pinning, which needs all of them in `ebpf`. A map with several users is shared
    // before it is taken.
    let events = take_map(&mut ebpf, map::EVENTS)?;
    let counters = take_map(&mut ebpf, map::COUNTERS)?;
    // `share_map` returns another handle of a map, and leaves the map in `ebpf`.
    let running = share_map(&ebpf, map::PROCESSES)?;
    let swept_tracked = share_map(&ebpf, map::TRACKED)?;
    let swept_processes = share_map(&ebpf, map::PROCESSES)?;
    let mut processes = take_map(&mut ebpf, map::PROCESSES)?;
    let mut tracked = take_map(&mut ebpf, map::TRACKED)?;
    let ended = take_map(&mut ebpf, map::ENDED)?;
    let firsts = take_map(&mut ebpf, map::FIRSTS)?;
    let created = take_map(&mut ebpf, map::UNREPORTED)?;
    let outside = take_map(&mut ebpf, "pods_outside")?;
    let small = take_map(&mut ebpf, map::CGROUPS)?;
    let large = take_map(&mut ebpf, map::LARGE_CGROUPS)?;

    // Add what existed before the programs were attached, and remove what an earlier server has left.
    let seeded = seed::fill(scope, &mut tracked, &mut processes);
    let cgroup_exists = |id: u64| seeded.cgroups.contains(&id) || tracked.get(&id, 0).is_ok();
    let cgroups = SharedMaps::new(small, large, cgroup_exists);

    let status = Arc::new(EbpfStatus {
        counters,
        unsent: take_map(&mut ebpf, map::UNSENT)?,
        population: take_map(&mut ebpf, "pods_population")?,
        own_entries: AtomicI64::new(seeded.new_processes as i64),
        skips,
        ring_bytes,
        pins_problem,
        lacks_pins,
        pins: Arc::downgrade(&pins),
        received: Default::default(),
        map_failures: AtomicU64::new(0),
        overflow: AtomicUsize::new(0),
        losses: Mutex::default(),
    });
    info!(
        programs = PROGRAMS.len(),
        ring_bytes,
        cgroups = seeded.cgroups.len(),
        processes = seeded.new_processes,
        milliseconds = started.elapsed().as_millis() as u64,
        "attached the eBPF programs"
    );

    // Give the maps to their users.
    let programs = Arc::new(ebpf);
    // Whether the server can see the processes of pods. In the initial PID namespace, that needs no scan.
    let sees_pods =
        has_initial_pids() || scan(&hierarchy, root).is_ok_and(|scan| sees_pods(&hierarchy, root, &scan));
    let readers =
        Arc::new(ProcessMaps { running, ended, created, outside, programs: programs.clone(), sees_pods });
    Ok(KernelPrograms {
        exits: ExitWatcher::new(firsts, readers.clone(), status.clone()),
        processes: readers,
        sweeper: ProcessSweeper {
            tracked: swept_tracked,
            processes: swept_processes,
            status: status.clone(),
        },
        ring: EventRing {
            events,
            logger,
            status: status.clone(),
            mounted_path: hierarchy.mounted_path,
            reported_lost: 0,
            _programs: programs,
            _pins: pins,
        },
        map: EbpfMaps {
            cgroups,
            private: ProcessSweeper { tracked, processes, status: status.clone() },
            status: status.clone(),
            is_failing: false,
        },
        status,
    })
}

/// Creates the maps of the eBPF programs. `shared_maps` has the names and the paths of pinned maps, which are
/// reused if they exist. Tries smaller ring buffers if there is not enough memory.
fn create_maps(
    plan: &LoadPlan,
    shared_maps: &[(&'static str, PathBuf)],
) -> Result<CreatedMaps, EbpfUnavailable> {
    // The kernel accepts no ring buffer below one page. On arm64, a page can also have 16 or 64 KiB.
    let smallest = rustix::param::page_size() as u32;
    let mut ring_bytes = plan.ring_bytes.max(smallest);
    loop {
        let error = match configure_loader(plan, ring_bytes, shared_maps).load(plan.object) {
            Ok(ebpf) => return Ok(CreatedMaps { ebpf, ring_bytes }),
            Err(error) => error,
        };

        if !unavailable::is_errno(&error, Errno::NOMEM) {
            return Err(forbidden_or(&error, EbpfUnavailable::Other(unavailable::one_line(&error))));
        }
        if ring_bytes <= smallest {
            return Err(EbpfUnavailable::Memory(ring_bytes));
        }
        ring_bytes = (ring_bytes / 4).max(smallest);
        warn!(ring_bytes, "not enough memory for the ring buffer; trying a smaller one");
    }
}

/// Returns a loader with the sizes of the maps, the globals, and the pins of the shared maps.
fn configure_loader<'a>(
    plan: &'a LoadPlan,
    ring_bytes: u32,
    shared_maps: &'a [(&'static str, PathBuf)],
) -> EbpfLoader<'a> {
    let mut loader = EbpfLoader::new();
    // The object needs no BTF relocations, because it gets the offsets as globals.
    loader.btf(None);

    loader.map_max_entries(map::EVENTS, ring_bytes);
    loader.map_max_entries(map::PROCESSES, plan.sizes.running);
    loader.map_max_entries(map::ENDED, plan.sizes.ended);

    loader.override_global("MOUNT_ID", &plan.mount_id, true);
    for (name, value) in &plan.globals {
        loader.override_global(name, value, true);
    }

    for (name, path) in shared_maps {
        loader.map_pin_path(name, path.as_path());
    }
    logger::configure(&mut loader);
    loader
}

fn load_program(ebpf: &mut Ebpf, program: &'static str) -> Result<(), EbpfUnavailable> {
    let raw = raw_tracepoint(ebpf, program)?;
    if let Err(error) = raw.load() {
        debug!(program, %error, "verifier");
        return Err(forbidden_or(&error, EbpfUnavailable::Program { program, reason: verdict(&error) }));
    }
    Ok(())
}

/// Returns the verifier's reason, which is the last line of its log before the statistics.
fn verdict(error: &ProgramError) -> String {
    let ProgramError::LoadError { io_error, verifier_log } = error else {
        return unavailable::one_line(error);
    };
    let log = verifier_log.to_string();
    let is_statistics = |line: &str| {
        ["processed ", "verification time", "stack depth"].iter().any(|start| line.starts_with(start))
    };
    match log.lines().rev().find(|line| !is_statistics(line)) {
        Some(line) => format!("{line} ({io_error})"),
        None => io_error.to_string(),
    }
}

fn attach_program(ebpf: &mut Ebpf, program: &EbpfProgram) -> Result<(), EbpfUnavailable> {
    let raw = raw_tracepoint(ebpf, program.name)?;
    if let Err(error) = raw.attach(program.tracepoint) {
        let reason = unavailable::one_line(&error);
        return Err(forbidden_or(&error, EbpfUnavailable::Attach { program: program.name, reason }));
    }
    Ok(())
}

/// Returns `Forbidden` if the error is EPERM, else `reason`.
fn forbidden_or(error: &(dyn Error + 'static), reason: EbpfUnavailable) -> EbpfUnavailable {
    if unavailable::is_errno(error, Errno::PERM) { EbpfUnavailable::Forbidden } else { reason }
}

fn raw_tracepoint<'a>(ebpf: &'a mut Ebpf, name: &str) -> Result<&'a mut RawTracePoint, EbpfUnavailable> {
    let found = ebpf.program_mut(name);
    let found = found.ok_or_else(|| EbpfUnavailable::Other(format!("the object has no program {name}")))?;
    found.try_into().map_err(other)
}

fn take_map<T: TryFrom<Map, Error = MapError>>(ebpf: &mut Ebpf, name: &str) -> Result<T, EbpfUnavailable> {
    let map = ebpf.take_map(name);
    let map = map.ok_or_else(|| EbpfUnavailable::Other(format!("the object has no map {name}")))?;
    map.try_into().map_err(other)
}

/// Returns a second descriptor of a hash map.
fn share_map<T: TryFrom<Map, Error = MapError>>(ebpf: &Ebpf, name: &str) -> Result<T, EbpfUnavailable> {
    let Some(Map::HashMap(map)) = ebpf.map(name) else {
        return Err(EbpfUnavailable::Other(format!("the object has no hash map {name}")));
    };
    let descriptor = map.fd().as_fd().try_clone_to_owned().map_err(other)?;
    Map::HashMap(MapData::from_fd(descriptor).map_err(other)?).try_into().map_err(other)
}

/// Takes the directory for pins. Also returns the paths of the maps that other programs read.
fn take_pins(is_successor: bool) -> Result<(Pins, SharedPaths), PinsError> {
    let pins = Pins::take(is_successor)?;
    let shared_maps = pins.shared_maps()?;
    Ok((pins, shared_maps))
}

/// Pins the programs and the maps by their names, so that other programs can open them.
fn pin(ebpf: &mut Ebpf, pins: Pins) -> Result<Pins, PinsError> {
    for (name, program) in ebpf.programs_mut() {
        program.pin(pins.path(name)).map_err(io::Error::other)?;
    }
    for (name, map) in ebpf.maps().filter(|(name, _)| name.starts_with("pods_")) {
        pins.pin_map(name, map)?;
    }
    Ok(pins)
}

fn other(error: impl Error + 'static) -> EbpfUnavailable {
    EbpfUnavailable::Other(unavailable::one_line(&error))
}
