//! The work of a program, in a file of the directory that `EMULATED_PROFILE` names.
//!
//! `work.csv` gets a row for each
//! fill, `memset,BYTES`, and for each launch: `KERNEL,BLOCKS,INSTRUCTIONS,THOSE OF THE BUSIEST
//! BLOCK,MOST BYTES READ BY A BLOCK`, then the `BLOCK BARRIERS,CLUSTER BARRIERS,DEPENDENT LOADS` of
//! the longest path, the `MOST BYTES IN FLIGHT` at a block's barrier, `ADDRESS:BYTES` for each buffer
//! that it has read, and `stage NAME` for each stage that it has begun.

use cluster_topk_emulated_ptx::Profile;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

fn directory() -> Option<PathBuf> {
    std::env::var_os("EMULATED_PROFILE").map(PathBuf::from)
}

pub(crate) fn is_counted() -> bool {
    directory().is_some()
}

pub(crate) fn launched(kernel: &str, blocks: u32, profile: &Profile) {
    let (all, busiest) = (profile.instructions(), profile.busiest_block);
    let (most_read, [barriers, cluster_barriers, loads]) = (profile.most_read, profile.longest_path);
    eprintln!(
        "{kernel}: {all} instructions in {} warps, {busiest} in the busiest block; on the longest path {barriers} block barriers, {cluster_barriers} cluster barriers, {loads} dependent loads",
        profile.warps
    );
    let read = profile.read.iter().filter(|(_, bytes)| **bytes > 0);
    let read: String = read.map(|(address, bytes)| format!(",{address}:{bytes}")).collect();
    let stages: String = profile.stages.iter().map(|name| format!(",stage {name}")).collect();
    append(&format!(
        "{kernel},{blocks},{all},{busiest},{most_read},{barriers},{cluster_barriers},{loads},{}{read}{stages}\n",
        profile.in_flight
    ));
}

pub(crate) fn filled(bytes: usize) {
    append(&format!("memset,{bytes}\n"));
}

fn append(text: &str) {
    let Some(path) = directory().map(|directory| directory.join("work.csv")) else { return };
    let file = OpenOptions::new().create(true).append(true).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
        eprintln!("emulated driver: {}: {error}", path.display());
    }
}
