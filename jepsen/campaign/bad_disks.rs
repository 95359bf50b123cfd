//! Disks that fail, lie, are slow, or lose or damage data.
//!
//! A node whose disk fails must end by itself and give the reason in one line. The same holds for a
//! node that finds damage in its files. A node that does not find it must have the same state as
//! the others.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::Value;
use tenure_jepsen::http;

use crate::disks;
use crate::fleet::{Fleet, until};
use crate::installed::{ActiveDiskFault, Heal, Installation};
use crate::members;
use crate::victims::{ids, no_node, still_members, victims};

/// Time limit for a call to meet the fault. The node writes all the time, and takes a snapshot
/// every few seconds.
const MET_WITHIN: Duration = Duration::from_secs(3);
/// Time limit for a node to end after its disk has failed.
const ENDS_WITHIN: Duration = Duration::from_secs(10);
/// Time limit for the other nodes to commit without the damaged one, and for that one to end or to
/// show its state.
const SHOWS_WITHIN: Duration = Duration::from_secs(10);
/// The size of a disk block, in bytes.
const BLOCK: u64 = 4096;

/// A fault that the preloaded library injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    SyncError,
    WriteError,
    TornWrite,
    ShortWrite,
    SlowSync,
    Lie,
}

impl Fault {
    /// The line that sets the fault, in the format of `faults/preload/disk.rs`.
    fn line(self, rng: &mut StdRng) -> String {
        // Mostly the log fails, because it is synced all the time.
        let part = *["/log", "/log", "/state", ""].choose(rng).unwrap_or(&"");
        match self {
            Self::SyncError => format!("sync-error 100 {part}"),
            Self::WriteError => format!("write-error 100 {part}"),
            Self::TornWrite => format!("write-torn 20 {part}"),
            Self::ShortWrite => "write-short 50".to_owned(),
            Self::SlowSync => format!("sync-slow {}", rng.random_range(20..400)),
            Self::Lie => "sync-lie 100".to_owned(),
        }
    }

    /// Injects the fault into the disks of some nodes.
    pub(crate) fn install(self, fleet: &mut Fleet, rng: &mut StdRng) -> io::Result<Installation> {
        let goes_on = matches!(self, Self::SlowSync | Self::ShortWrite);
        let (target, chosen) = if self == Self::Lie {
            ("all", ids(fleet, true))
        } else {
            victims(fleet, rng, goes_on)
        };
        let line = self.line(rng);
        let met = set_fault(fleet, &chosen, &line, !goes_on)?;
        if met.is_empty() {
            return Ok(Installation::Incomplete(format!("{line}: no system call was affected")));
        }
        let what = format!("{target}: {line}, affected {:?}", ids_of(&met));
        let fault = match self {
            Self::SyncError | Self::WriteError => ActiveDiskFault::Broken(met),
            Self::TornWrite => ActiveDiskFault::Torn(ids_of(&met)),
            Self::Lie => ActiveDiskFault::Lying(ids_of(&met)),
            Self::SlowSync | Self::ShortWrite => ActiveDiskFault::Slow(ids_of(&met)),
        };
        Ok(Installation::Installed(what, Heal::Disks(fault)))
    }
}

fn ids_of(met: &[(u64, usize)]) -> Vec<u64> {
    met.iter().map(|(id, _)| *id).collect()
}

/// Sets a fault on some nodes, and waits until all have met it or the time is over. If no node has
/// met it in the given part of the files, it is set for all files. Nodes that have not met it are
/// healed. Returns the others, each with the length of its log file before the fault.
fn set_fault(
    fleet: &mut Fleet,
    chosen: &[u64],
    line: &str,
    may_end: bool,
) -> io::Result<Vec<(u64, usize)>> {
    let before: Vec<(u64, usize, usize)> =
        chosen.iter().map(|id| (*id, fleet.log_length(*id), fleet.disk_faults_met(*id))).collect();
    let words: Vec<&str> = line.split(' ').take(2).collect();
    for line in [line, &words.join(" ")] {
        for id in chosen {
            fleet.member(*id)?.may_end |= may_end;
            fleet.set_disk_fault(*id, line)?;
        }
        let met = |(id, _, met): &&(u64, usize, usize)| fleet.disk_faults_met(*id) > *met;
        until(MET_WITHIN, || before.iter().all(|one| met(&one)).then_some(()));
        // A node may still meet the fault before this call. It is then treated like the others.
        for (id, ..) in before.iter().filter(|one| !met(one)) {
            fleet.set_disk_fault(*id, "")?;
        }
        let met: Vec<(u64, usize)> =
            before.iter().filter(met).map(|(id, log_length, _)| (*id, *log_length)).collect();
        for id in chosen.iter().filter(|id| !ids_of(&met).contains(id)) {
            fleet.member(*id)?.may_end = false;
        }
        if !met.is_empty() {
            return Ok(met);
        }
    }
    Ok(Vec::new())
}

impl ActiveDiskFault {
    pub(crate) fn heal(self, fleet: &mut Fleet) -> io::Result<()> {
        match self {
            Self::Broken(affected) => {
                for (id, log_length) in &affected {
                    if !still_members(fleet, &[*id]).is_empty() {
                        check_ends(fleet, *id, *log_length)?;
                    }
                }
                restart(fleet, &ids_of(&affected))
            }
            Self::Torn(ids) => {
                for id in still_members(fleet, &ids) {
                    fleet.ends_within(id, ENDS_WITHIN)?;
                }
                restart(fleet, &ids)
            }
            Self::Slow(ids) => {
                still_members(fleet, &ids).iter().try_for_each(|id| fleet.set_disk_fault(*id, ""))
            }
            Self::Lying(ids) => restart(fleet, &ids),
            Self::Damaged(id, log_length) => {
                check_damaged(fleet, id, log_length)?;
                let data = fleet.data_dir(id)?;
                members::replace(fleet, id)?;
                fs::remove_dir_all(data)
            }
        }
    }
}

/// Checks that a node has ended after an error of its disk, and has given the reason.
fn check_ends(fleet: &mut Fleet, id: u64, log_length: usize) -> io::Result<()> {
    let Some(status) = fleet.ends_within(id, ENDS_WITHIN)? else {
        fleet.wrong.push(format!("node {id} keeps running although its disk has failed"));
        return Ok(());
    };
    check_exit(fleet, id, log_length, status);
    Ok(())
}

/// Checks how a node has ended: with exit code 1, and one line that begins with `tenure: `.
fn check_exit(fleet: &mut Fleet, id: u64, log_length: usize, status: std::process::ExitStatus) {
    let text = fleet.log_since(id, log_length);
    let lines = text.lines().filter(|line| line.starts_with("tenure: ")).count();
    if status.code() != Some(1) || lines != 1 {
        let last = text.lines().last().unwrap_or_default();
        fleet.wrong.push(format!(
            "node {id} exited with {status}, and logged the reason in {lines} lines: {last}"
        ));
    }
}

/// Restarts nodes without a disk fault. If the isolation level has disks, they lose the data that
/// was not synced.
fn restart(fleet: &mut Fleet, ids: &[u64]) -> io::Result<()> {
    let ids = still_members(fleet, ids);
    let disks: Vec<&disks::Disk> = ids.iter().filter_map(|id| fleet.disk(*id)).collect();
    disks::cut(&disks)?;
    for id in &ids {
        fleet.kill(*id)?;
        fleet.set_disk_fault(*id, "")?;
        if let Some(disk) = fleet.disk(*id) {
            disk.mount_again()?;
        }
        fleet.member(*id)?.may_end = false;
    }
    ids.iter().try_for_each(|id| fleet.launch(*id))
}

/// Stops a node, damages one of its files, and restarts it.
///
/// A node cannot know that the end of its log is missing. So before the damage, all other nodes
/// must have applied more than everything that this node may have acknowledged.
pub(crate) fn damage(fleet: &mut Fleet, rng: &mut StdRng) -> io::Result<Installation> {
    let incomplete = |why: &str| Ok(Installation::Incomplete(why.to_owned()));
    let (_, victims) = victims(fleet, rng, false);
    let victim = *victims.first().ok_or_else(no_node)?;
    if ids(fleet, true).len() < fleet.members.len() {
        return incomplete("a node is already down");
    }
    fleet.kill(victim)?;
    let last = fleet.status().iter().filter_map(|one| one["last_index"].as_u64()).max();
    let others = fleet.members.len() - 1;
    let go_on = until(SHOWS_WITHIN, || {
        let status = fleet.status();
        let is_past = |one: &&Value| one["applied_index"].as_u64() > last;
        (status.iter().filter(is_past).count() == others).then_some(())
    });
    if go_on.is_none() {
        fleet.launch(victim)?;
        return incomplete("the other nodes do not commit without this node");
    }
    let file = choose_file(&fleet.data_dir(victim)?, rng)?;
    let how = damage_file(&file, rng)?;
    let log_length = fleet.log_length(victim);
    fleet.member(victim)?.may_end = true;
    fleet.launch(victim)?;
    let what = format!("node {victim}: {} {how}", file.display());
    Ok(Installation::Installed(what, Heal::Disks(ActiveDiskFault::Damaged(victim, log_length))))
}

/// Chooses a file that matters. All kinds of files are equally likely.
fn choose_file(data: &Path, rng: &mut StdRng) -> io::Result<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![data.to_owned()];
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
            if entry.file_type()?.is_dir() {
                open.push(entry.path());
            } else if entry.metadata()?.len() > 0 {
                found.push(entry.path());
            }
        }
    }
    found.sort();
    let kinds = [
        ("/log/", ".log"),
        ("/log/", ".sst"),
        ("/log/", "MANIFEST"),
        ("/state/", ".sst"),
        ("/state/", ".blob"),
        ("/state/", "MANIFEST"),
        ("/snapshots/", ".sst"),
        ("/snapshots/", ".blob"),
        ("/snapshots/", "MANIFEST"),
    ];
    let of = |(part, name): (&str, &str)| {
        let is_one = |path: &&PathBuf| {
            let path = path.to_string_lossy();
            path.contains(part) && path.contains(name)
        };
        found.iter().filter(is_one).cloned().collect::<Vec<_>>()
    };
    let there: Vec<Vec<PathBuf>> =
        kinds.into_iter().map(of).filter(|files| !files.is_empty()).collect();
    let kind = there.choose(rng).ok_or_else(|| io::Error::other("there are no files to damage"))?;
    kind.choose(rng).cloned().ok_or_else(no_node)
}

/// Damages a file, and returns a description.
fn damage_file(path: &Path, rng: &mut StdRng) -> io::Result<String> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    // Damage to the zeros ahead of a log would test little.
    let length = fs::read(path)?.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + 1;
    match rng.random_range(0..4) {
        0 => {
            let left = rng.random_range(0..length);
            file.set_len(left)?;
            Ok(format!("cut to {left} of {length} bytes"))
        }
        1 => {
            let from = rng.random_range(0..length) / BLOCK * BLOCK;
            let zeros = vec![0; usize::try_from(BLOCK.min(length - from)).unwrap()];
            file.write_all_at(&zeros, from)?;
            Ok(format!("{} bytes zeroed from {from} of {length}", zeros.len()))
        }
        _ => {
            let places: Vec<u64> =
                (0..rng.random_range(1..6)).map(|_| rng.random_range(0..length)).collect();
            for place in &places {
                let mut byte = [0];
                file.read_exact_at(&mut byte, *place)?;
                byte[0] ^= 1 << rng.random_range(0..8);
                file.write_all_at(&byte, *place)?;
            }
            Ok(format!("a bit flipped at {places:?} of {length}"))
        }
    }
}

/// Checks that a damaged node has ended and given the reason, or has the same state as the others
/// at the same log index.
fn check_damaged(fleet: &mut Fleet, id: u64, log_length: usize) -> io::Result<()> {
    let http = |id: u64| {
        let member = fleet.members.iter().find(|member| member.id == id);
        member.map_or_else(String::new, |member| fleet.http(member.host))
    };
    let (damaged, others) = (http(id), ids(fleet, true).into_iter().filter(|one| *one != id));
    let others: Vec<String> = others.map(http).collect();
    let shot = |http: &String| {
        let answer = http::ask(http, "POST", "/v1/cluster/snapshot", b"null").ok()?;
        (answer.status == 200).then(|| answer.json()).flatten()
    };
    // It may still be starting, or ending.
    let (mut mine, mut theirs): (Vec<Value>, Vec<Value>) = (Vec::new(), Vec::new());
    let mut ended = None;
    let differ = until(SHOWS_WITHIN, || {
        ended = fleet.ends_within(id, Duration::ZERO).transpose();
        if ended.is_some() {
            return Some(None);
        }
        mine.push(shot(&damaged)?);
        theirs.extend(others.iter().filter_map(shot));
        let pairs = mine.iter().flat_map(|mine| theirs.iter().map(move |other| (mine, other)));
        let (mine, other) =
            pairs.into_iter().find(|(mine, other)| mine["index"] == other["index"])?;
        Some((mine["hash"] != other["hash"]).then(|| format!("{mine} and {other}")))
    });
    if let Some(Some(differ)) = differ {
        fleet
            .wrong
            .push(format!("damaged node {id} has a different state from the others: {differ}"));
    }
    match ended {
        Some(status) => check_exit(fleet, id, log_length, status?),
        // A node that runs must have a state, unless another fault has restarted it after it gave up.
        None if mine.is_empty() && !fleet.data_dir(id)?.join("DAMAGED").exists() => {
            fleet.wrong.push(format!("damaged node {id} neither exits nor reports its state"));
        }
        None => {}
    }
    Ok(())
}
