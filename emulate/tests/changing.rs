//! Tests launches whose input is overwritten while they run.

mod common;

use cluster_topk_emulate::device::{block_sync, fence_proxy_async, global, load, mbarrier, store};
use cluster_topk_emulate::{Memory, Options, Rule, Schedule, Use, launch};
use common::{FIRST, blocks, get, me, own, put, runs_with, schedules, stops_with};

fn changing(memory: &mut Memory) {
    memory.add_changing("keys", &[&[1; 1024], &[2; 1024], &[3; 1024]], 0);
}

/// Key `index`.
fn key(index: u32) -> u32 {
    load(global(), FIRST + u64::from(index), 1) as u32
}

#[test]
fn two_reads_of_a_key_differ_now_and_then() {
    let (mut equal, mut different) = (0, 0);
    for schedule in schedules() {
        // The same under the same schedule.
        let runs = [(); 2].map(|()| {
            let mut memory = Memory::new();
            changing(&mut memory);
            let out = memory.add("out", Use::Output, &[0; 64]);
            let at = memory.address(out);
            let kernel = move || {
                for row in 0..2 {
                    store(global(), at + u64::from(32 * row + me()), 1, key(me()).into());
                }
            };
            launch(&mut memory, blocks(1, 32), schedule, kernel).unwrap();
            memory.bytes(out).to_vec()
        });
        assert_eq!(runs[0], runs[1]);
        assert!(runs[0].iter().all(|key| (1..=3).contains(key)));
        let (first, second) = runs[0].split_at(32);
        for (first, second) in first.iter().zip(second) {
            *(if first == second { &mut equal } else { &mut different }) += 1;
        }
    }
    assert!(equal > 100 && different > 100, "{equal} and {different}");
}

/// What follows from wrong keys is no fault: threads that write one word, words that nobody has written, an
/// output written twice.
#[test]
fn wrong_values_are_no_faults() {
    let kernel = || {
        put(key(0) % 2, me());
        block_sync();
        // Memory that nobody has written holds something, and keeps it.
        let garbage = get(7);
        assert_eq!(garbage, get(7));
        store(global(), FIRST + 8192, 4, garbage.into());
        store(global(), FIRST + 8192, 4, key(2).into());
    };
    runs_with(blocks(1, 64), kernel, |memory| {
        changing(memory);
        memory.add("out", Use::Output, &[0; 64]);
    });
}

#[test]
fn hangs_and_wild_accesses_are_faults() {
    // A loop that ends once the keys agree with what was counted.
    let hang = || {
        let counted = key(3);
        while key(5) + 3 != counted {}
    };
    let mut memory = Memory::new();
    changing(&mut memory);
    let options = Options { patience: 10_000, ..Schedule::nth(1).into() };
    assert_eq!(launch(&mut memory, blocks(1, 1), options, hang).unwrap_err().rule, Rule::NoProgress);

    // An unchecked key as an index.
    stops_with(blocks(1, 32), &[Rule::OutOfBounds], || put(255 + key(me()), 1), changing);
    stops_with(blocks(1, 32), &[Rule::InputWritten], || store(global(), FIRST, 4, 1), changing);
    // The destination of a copy is not there before its phase is.
    let early = || {
        mbarrier::init(0, 1);
        fence_proxy_async();
        mbarrier::arrive_expect(0, 16);
        mbarrier::bulk_copy(16, 16, FIRST, 16, 0);
        load(own(), 16, 4)
    };
    stops_with(blocks(1, 1), &[Rule::BulkNotComplete], early, changing);
}
