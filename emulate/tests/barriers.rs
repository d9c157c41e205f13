//! Tests the rules for block barriers and warp-level operations, and their results according to the PTX ISA.

mod common;

use cluster_topk_emulate::device::{
    self, From, Vote, block_all, block_any, block_sync, shuffle, vote, warp_sync,
};
use cluster_topk_emulate::{Rule, ThreadId};
use common::{blocks, me, runs, stops, stops_with};
use std::mem::DropGuard;

const ALL: u32 = u32::MAX;

#[test]
fn a_barrier_that_a_live_thread_never_reaches() {
    // A warp waits at another barrier.
    let fault = stops(blocks(1, 64), Rule::BarrierNotReached, || {
        if me() < 32 {
            return block_sync();
        }
        device::cluster_arrive();
        device::cluster_wait();
    });
    assert!(fault.other.is_some(), "{fault}");
    // A thread that has exited is not waited for.
    runs(blocks(1, 64), || {
        if me() < 32 {
            block_sync()
        }
    });
    // And the threads of a warp arrive at one call.
    stops(blocks(1, 32), Rule::Diverged, || {
        if me() == 3 {
            return block_sync();
        }
        block_sync();
    });
}

#[test]
fn barriers_with_a_predicate() {
    runs(blocks(1, 96), || {
        assert!(block_any(me() == 95) && !block_any(false));
        assert!(block_all(true) && !block_all(me() != 40));
    });
    // Not the same operation for all.
    stops_with(
        blocks(1, 64),
        &[Rule::Diverged],
        || {
            if me() < 32 { block_sync() } else { assert!(block_any(true)) }
        },
        |_| (),
    );
}

#[test]
fn a_warp_operation_with_a_lane_missing() {
    // The lane has exited, or exits later.
    stops(blocks(1, 32), Rule::LaneMissing, || {
        if me() != 7 {
            warp_sync(ALL)
        }
    });
    // It waits at a barrier.
    let fault =
        stops(blocks(1, 32), Rule::LaneMissing, || if me() != 7 { warp_sync(ALL) } else { block_sync() });
    assert_eq!(
        fault.other.map(|(thread, _)| thread),
        Some(ThreadId { block: 0, warp: 0, lane: 7 }),
        "{fault}"
    );
    // It is at another operation of the warp.
    stops(blocks(1, 32), Rule::Diverged, || {
        if me() < 16 { vote(ALL, Vote::Ballot, 1) } else { vote(ALL, Vote::All, 1) }
    });
    // The caller is not in its mask; the lane read is not.
    stops(blocks(1, 32), Rule::Argument, || warp_sync(0xFFFF));
    stops(blocks(1, 32), Rule::LaneMissing, || {
        if me() < 16 {
            shuffle(0xFFFF, 0, From::Lane(20));
        }
    });
    // A warp that is not full has no lane 31.
    stops(blocks(1, 20), Rule::LaneMissing, || warp_sync(ALL));
    // Two masks that are apart do not meet.
    runs(blocks(1, 32), || {
        let mask = if me() < 16 { 0xFFFF } else { 0xFFFF_0000 };
        assert_eq!(vote(mask, Vote::Add, 1), 16);
    });
}

#[test]
fn shuffles() {
    runs(blocks(1, 32), || {
        let own = u64::from(me()) << 33 | 1;
        let of = |lane: u32| u64::from(lane) << 33 | 1;
        assert_eq!(shuffle(ALL, own, From::Lane(37)), of(5), "modulo 32");
        assert_eq!(shuffle(ALL, own, From::Below(3)), of(if me() < 3 { me() } else { me() - 3 }));
        assert_eq!(shuffle(ALL, own, From::Xor(9)), of(me() ^ 9));
    });
}

#[test]
fn votes_and_reductions() {
    runs(blocks(1, 32), || {
        let lane = me();
        let odd = u32::from(lane % 2 == 1);
        assert_eq!(vote(ALL, Vote::Ballot, odd), 0xAAAA_AAAA);
        assert_eq!(vote(ALL, Vote::All, odd), 0);
        assert_eq!(vote(ALL, Vote::All, 1), 1);
        assert_eq!(vote(ALL, Vote::Add, u32::MAX), 0u32.wrapping_sub(32), "modulo 2^32");
        assert_eq!((vote(ALL, Vote::Min, lane + 3), vote(ALL, Vote::Max, lane)), (3, 31));
        assert_eq!(vote(ALL, Vote::Add, vote(ALL, Vote::Elect, 0)), 1);
        let again = (vote(ALL, Vote::Elect, 0), vote(ALL, Vote::Elect, 0));
        assert_eq!(again.0, again.1, "the same lane each time");
    });
}

#[test]
fn a_panic_is_the_launch_s() {
    let fault = stops(blocks(1, 64), Rule::Panic, || {
        // It never waits in the thread that unwinds.
        let _syncs = DropGuard::new((), |()| block_sync());
        if me() == 33 {
            std::panic::panic_any("as it happens");
        }
        block_sync();
    });
    assert!(fault.detail.contains("as it happens"), "{fault}");
}

#[test]
fn a_loop_that_waits_for_nobody() {
    use cluster_topk_emulate::device::{LoadOrder, StoreOrder};
    use cluster_topk_emulate::{Memory, Options, Schedule, Scope, launch};
    let options = Options { patience: 10_000, ..Schedule::nth(0).into() };
    let kernel = || {
        if me() == 0 {
            device::atomic_store(device::own_shared(), 0, 4, 0, Scope::Block, StoreOrder::Relaxed);
        }
        block_sync();
        while device::atomic_load(device::own_shared(), 0, 4, Scope::Block, LoadOrder::Acquire) == 0 {}
    };
    let fault = launch(&mut Memory::new(), blocks(1, 64), options, kernel).expect_err("it hangs");
    assert_eq!(fault.rule, Rule::NoProgress, "{fault}");
}

#[test]
fn a_loop_that_never_ends() {
    use cluster_topk_emulate::{Memory, Options, Schedule, launch};
    let options = Options { max_operations: 1000, ..Schedule::nth(0).into() };
    let kernel = || {
        loop {
            device::store(device::own_shared(), 0, 4, 0);
        }
    };
    let fault = launch(&mut Memory::new(), blocks(1, 1), options, kernel).expect_err("it does not end");
    assert_eq!(fault.rule, Rule::NoProgress, "{fault}");
    assert!(fault.detail.contains("more than 1000 operations"), "{fault}");
}

/// Each block counts itself, and waits until all three have.
#[test]
fn a_wait_for_a_block_that_is_not_resident() {
    use cluster_topk_emulate::device::LoadOrder;
    use cluster_topk_emulate::{Memory, Options, Scope, Use, launch};
    for (resident_blocks, schedule) in
        (1..=3).flat_map(|blocks| common::schedules().map(move |one| (blocks, one)))
    {
        let mut memory = Memory::new();
        let buffer = memory.add("counter", Use::Scratch, &[0; 4]);
        let counter = memory.address(buffer);
        let kernel = move || {
            let _ = device::clock(1);
            device::reduce_add(device::global(), counter, 4, 1, Scope::Device);
            while device::atomic_load(device::global(), counter, 4, Scope::Device, LoadOrder::Relaxed) < 3 {}
        };
        let options = Options { patience: 10_000, resident_blocks, ..schedule.into() };
        let rule = launch(&mut memory, blocks(3, 1), options, kernel).err().map(|fault| fault.rule);
        assert_eq!(rule, (resident_blocks < 3).then_some(Rule::NotResident), "{schedule}");
    }
}
