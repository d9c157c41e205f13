//! The sort in the registers of a warp.

use crate::some;
use cluster_topk_device::arch::global::Global;
use cluster_topk_device::arch::thread::{self, WARP};
use cluster_topk_device::primitives::ordered_key::OrderedKey;
use cluster_topk_device::primitives::warp_sort::sort;
use cluster_topk_emulate::{Launch, Memory, Schedule, Use, launch};
use cluster_topk_tests::generators::rng;
use rand::RngExt;

/// Device addresses: `count` words of 64 bits, and as many to be written.
#[derive(Clone, Copy)]
struct Params {
    words: u64,
    sorted: u64,
    count: u32,
}

/// Sorts the words, of which the upper half is the ordered key and the lower one the index.
unsafe fn kernel<W: OrderedKey, const N: usize>(params: Params) {
    // SAFETY: `one` passes buffers of this length.
    let words = |address| unsafe { Global::<u64>::new(address, params.count.into()) };
    let place = |item: usize| item as u32 * WARP + thread::lane();
    let mut items = [W::WORST.with_index(u32::MAX); N];
    for (nth, item) in items.iter_mut().enumerate() {
        if place(nth) < params.count {
            let word = words(params.words).load(place(nth).into());
            *item = W::truncate(word >> 32).with_index(word as u32);
        }
    }
    // SAFETY: the whole warp is here.
    unsafe { sort(&mut items, params.count) };
    for (nth, &item) in items.iter().enumerate() {
        if place(nth) < params.count {
            let (ordered, index) = W::of_item(item);
            words(params.sorted).store(place(nth).into(), ordered.widen() << 32 | u64::from(index));
        }
    }
}

fn one<W: OrderedKey, const N: usize>(seed: u64) {
    let rng = &mut rng(seed);
    let count = rng.random_range(1..=32 * N as u32);
    // Few keys, so that indices decide.
    let words: Vec<u64> =
        (0..count).map(|_| rng.random_range(0..60) << 32 | u64::from(rng.random::<u32>())).collect();
    let mut memory = Memory::new();
    let buffer =
        memory.add("words", Use::Input, &words.iter().flat_map(|w| w.to_le_bytes()).collect::<Vec<_>>());
    let output = memory.add("sorted", Use::Output, &vec![0; 8 * words.len()]);
    let params = Params { words: memory.address(buffer), sorted: memory.address(output), count };
    let shape = Launch { blocks: 1, threads: 32, cluster_width: 1, shared_bytes: 0 };
    // SAFETY: the parameters describe buffers that live as long.
    launch(&mut memory, shape, Schedule::nth(seed), move || unsafe { kernel::<W, N>(params) }).unwrap();
    let sorted =
        memory.bytes(output).chunks_exact(8).map(|word| u64::from_le_bytes(word.try_into().unwrap()));
    let mut expected = words;
    expected.sort_unstable();
    assert_eq!(sorted.collect::<Vec<_>>(), expected, "{count} items, {N} of a lane");
}

#[test]
fn every_number_of_items() {
    for seed in 0..some(40) {
        one::<u32, 1>(seed);
        one::<u32, 2>(seed);
        one::<u32, 4>(seed);
        one::<u32, 8>(seed);
        one::<u64, 4>(seed);
    }
}
