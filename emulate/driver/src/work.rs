//! Records a program's GPU work in `work.csv`, in the directory that `EMULATED_PROFILE` names.
//!
//! Each fill adds a row `memset,BYTES`. Each launch adds a row with these fields, which [`Profile`]
//! describes:
//!
//! 1. the kernel's name and the number of blocks;
//! 2. the instructions in total, and in the busiest block;
//! 3. the maximum number of bytes that one block read from one buffer;
//! 4. the block barriers, cluster barriers and dependent loads on the longest path;
//! 5. the maximum number of bytes that a block had in flight at a barrier;
//! 6. `ADDRESS:BYTES` for each buffer that the launch read;
//! 7. `stage NAME` for each stage that the launch began.

use cluster_topk_emulated_ptx::Profile;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

fn directory() -> Option<PathBuf> {
    std::env::var_os("EMULATED_PROFILE").map(PathBuf::from)
}

pub(crate) fn is_enabled() -> bool {
    directory().is_some()
}

pub(crate) fn record_launch(kernel: &str, blocks: u32, profile: &Profile) {
    let (all, busiest) = (profile.instructions(), profile.busiest_block);
    let (max_block_read, [barriers, cluster_barriers, loads]) =
        (profile.max_block_read, profile.longest_path);
    eprintln!(
        "{kernel}: {all} instructions in {} warps, {busiest} in the busiest block; on the longest path {barriers} block barriers, {cluster_barriers} cluster barriers, {loads} dependent loads",
        profile.warps
    );
    let read = profile.read.iter().filter(|(_, bytes)| **bytes > 0);
    let read: String = read.map(|(address, bytes)| format!(",{address}:{bytes}")).collect();
    let stages: String = profile.stages.iter().map(|name| format!(",stage {name}")).collect();
    append(&format!(
        "{kernel},{blocks},{all},{busiest},{max_block_read},{barriers},{cluster_barriers},{loads},{}{read}{stages}\n",
        profile.in_flight
    ));
}

pub(crate) fn record_fill(bytes: usize) {
    append(&format!("memset,{bytes}\n"));
}

fn append(text: &str) {
    let Some(path) = directory().map(|directory| directory.join("work.csv")) else { return };
    let file = OpenOptions::new().create(true).append(true).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
        eprintln!("emulated driver: {}: {error}", path.display());
    }
}
