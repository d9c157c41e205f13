//! The work of a program, in files of the directory that `EMULATED_PROFILE` names.
//!
//! `KERNEL.csv` says how often the last launch of a kernel executed each line. `work.csv` gets a row for each
//! fill, `memset,BYTES`, and for each launch: `KERNEL,COOPERATIVE,INSTRUCTIONS,THOSE OF THE BUSIEST
//! BLOCK,MOST BYTES READ BY A BLOCK`, then the `BLOCK BARRIERS,CLUSTER BARRIERS,DEPENDENT LOADS` of
//! the longest path, the `MOST BYTES IN FLIGHT` at a block's barrier, and `ADDRESS:BYTES` for each buffer
//! that it has read.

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

pub(crate) fn launched(kernel: &str, cooperative: bool, profile: &Profile) {
    let (all, busiest) = (profile.instructions(), profile.busiest_block);
    let (most_read, [barriers, cluster_barriers, loads]) = (profile.most_read, profile.longest_path);
    eprintln!(
        "{kernel}: {all} instructions in {} warps, {busiest} in the busiest block; on the longest path {barriers} block barriers, {cluster_barriers} cluster barriers, {loads} dependent loads",
        profile.warps
    );
    let lines: String = profile.lines.iter().map(|(line, count)| format!("{line},{count}\n")).collect();
    write(&format!("{kernel}.csv"), OpenOptions::new().truncate(true), &lines);
    let read = profile.read.iter().filter(|(_, bytes)| **bytes > 0);
    let read: String = read.map(|(address, bytes)| format!(",{address}:{bytes}")).collect();
    write(
        "work.csv",
        OpenOptions::new().append(true),
        &format!(
            "{kernel},{cooperative},{all},{busiest},{most_read},{barriers},{cluster_barriers},{loads},{}{read}\n",
            profile.in_flight
        ),
    );
}

pub(crate) fn filled(bytes: usize) {
    write("work.csv", OpenOptions::new().append(true), &format!("memset,{bytes}\n"));
}

fn write(name: &str, options: &mut OpenOptions, text: &str) {
    let Some(path) = directory().map(|directory| directory.join(name)) else { return };
    let file = options.create(true).write(true).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
        eprintln!("emulated driver: {}: {error}", path.display());
    }
}
