//! Shows how the emulator reports a race. It runs a block-wide sum with a missing barrier, and then with the
//! barrier restored.
//!
//! `cargo run --package cluster-topk-emulate --example find_a_race`

use cluster_topk_emulate::device::{self, block_sync, load, own_shared, store};
use cluster_topk_emulate::{Launch, Memory, Schedule, Use, launch};

const THREADS: u32 = 64;

/// Sums the threads' keys by a tree reduction. Unless `careful` is set, the last steps have no barriers.
fn sum(keys: u64, out: u64, careful: bool) {
    let thread = device::thread_index();
    let word = |index: u32| u64::from(index) * 4;
    let key = load(device::global(), keys + word(thread), 4);
    store(own_shared(), word(thread), 4, key);
    block_sync();
    let mut half = THREADS / 2;
    while half > 0 {
        if thread < half {
            let both = load(own_shared(), word(thread), 4) + load(own_shared(), word(thread + half), 4);
            store(own_shared(), word(thread), 4, both);
        }
        // The bug is to assume that the last 32 threads run in lockstep because they are one warp.
        if careful || half > 32 {
            block_sync();
        }
        half /= 2;
    }
    if thread == 0 {
        store(device::global(), out, 4, load(own_shared(), 0, 4));
    }
}

fn main() {
    let shape = Launch { blocks: 1, threads: THREADS, cluster_width: 1, shared_bytes: 4 * THREADS };
    for careful in [false, true] {
        let mut memory = Memory::new();
        let keys: Vec<u8> = (1..=THREADS).flat_map(u32::to_le_bytes).collect();
        let keys = memory.add("keys", Use::Input, &keys);
        let out = memory.add("out", Use::Output, &[0; 4]);
        let (from, to) = (memory.address(keys), memory.address(out));
        let found = (0..100)
            .map(Schedule::nth)
            .find_map(|schedule| launch(&mut memory, shape, schedule, move || sum(from, to, careful)).err());
        assert_eq!(found.is_none(), careful);
        match found {
            Some(fault) => println!("with a barrier missing: {fault}"),
            None => println!("with all barriers: 100 schedules, each with the sum {:?}", memory.bytes(out)),
        }
    }
}
