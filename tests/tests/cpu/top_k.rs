//! Tests the device crate's `top_k` functions, which users can call from their own kernels, and the example
//! kernel that uses them.

#[path = "../../../device/examples/nearest.rs"]
#[allow(unreachable_pub, reason = "it is the root of a library, too")]
mod nearest;

use crate::portion::{Portion, in_two_portions};
use cluster_topk_device::arch::global::Global;
use cluster_topk_device::arch::{cluster, thread};
use cluster_topk_device::top_k::{BlockTopK, WarpTopK};
use cluster_topk_emulate::{Launch, Memory, Schedule, Use, launch};
use cluster_topk_tests::generators::rng;
use nearest::{Best, NearestParams, run};
use rand::RngExt;

const THREADS: u32 = 64;

/// Small integers, so that sums are exact in any order and many scores tie.
fn the_vectors_of_the_largest_inner_product(portion: Portion) {
    for seed in portion.of(0..40) {
        let rng = &mut rng(seed);
        let (queries, dimensions) = (rng.random_range(1..4u32), rng.random_range(1..50u32));
        let count = rng.random_range(0..2000u32);
        let k = rng.random_range(1..=Best::<THREADS>::MAX_K.min(200));
        let mut some = |count: u32| -> Vec<f32> {
            (0..count * dimensions).map(|_| rng.random_range(-2..3i8).into()).collect()
        };
        let (vectors, wanted) = (some(count), some(queries));
        let mut memory = Memory::new();
        let [a, b] = [("vectors", &vectors), ("queries", &wanted)]
            .map(|(name, data)| memory.add(name, Use::Input, bytemuck::cast_slice(data)));
        let out = memory.add("out", Use::Output, &vec![0xEE; 4 * (queries * k) as usize]);
        let params = NearestParams {
            vectors: memory.address(a),
            query_vectors: memory.address(b),
            out: memory.address(out),
            count,
            dimensions,
            queries,
            k,
        };
        let shape = Launch {
            blocks: queries,
            threads: THREADS,
            cluster_width: 1,
            shared_bytes: Best::<THREADS>::SHARED_BYTES,
        };
        // SAFETY: the launch is what the agent asks for, and the parameters describe live buffers.
        let result = launch(&mut memory, shape, Schedule::nth(seed), move || unsafe {
            run::<THREADS>(&params);
        });
        result.unwrap_or_else(|fault| panic!("{fault}"));

        let found: &[u32] = bytemuck::cast_slice(memory.bytes(out));
        for (query, found) in wanted.chunks(dimensions as usize).zip(found.chunks(k as usize)) {
            let score = |vector: &[f32]| -> f32 { vector.iter().zip(query).map(|(a, b)| a * b).sum() };
            let scores: Vec<f32> = vectors.chunks(dimensions as usize).map(score).collect();
            let mut order: Vec<u32> = (0..count).collect();
            order.sort_by(|&a, &b| scores[b as usize].total_cmp(&scores[a as usize]));
            order.truncate(k as usize);
            order.resize(k as usize, 0xEEEE_EEEE);
            assert_eq!(found, order, "{k} of {count}, seed {seed}");
        }
    }
}
in_two_portions!(the_vectors_of_the_largest_inner_product);

/// Items of all threads, in rounds, and who keeps the best of them.
struct Inserted {
    /// A key for each thread and round, if it inserts one; few distinct ones.
    keys: Vec<Option<u32>>,
    k: u32,
}

impl Inserted {
    fn random(seed: u64, threads: u32, most: u32) -> Self {
        let rng = &mut rng(seed);
        let (rounds, share) = (rng.random_range(0..30), rng.random_range(0.0..1.0));
        let keys = (0..threads * rounds).map(|_| rng.random_bool(share).then(|| rng.random_range(0..50)));
        let keys = keys.collect();
        Self { keys, k: rng.random_range(0..=most) }
    }

    /// The best `k` items in their order: the least keys, of equal ones those of the smallest index.
    fn best(&self) -> Vec<(u32, u32)> {
        let items = self.keys.iter().zip(0..).filter_map(|(key, index)| key.map(|key| (key, index)));
        let mut items: Vec<_> = items.collect();
        items.sort_unstable();
        items.truncate(self.k as usize);
        items
    }

    /// Runs `kernel` on these items in `shape`; it gets the output, of two words for each item. Returns what
    /// it has written.
    fn run(
        &self,
        shape: Launch,
        seed: u64,
        kernel: impl Fn(&[Option<u32>], Global<u32>) + Send + Sync + 'static,
    ) -> Vec<(u32, u32)> {
        let mut memory = Memory::new();
        let out = memory.add("out", Use::Output, &vec![0xEE; 8 * self.k.max(1) as usize]);
        let (address, keys, k) = (memory.address(out), self.keys.clone(), self.k);
        let result = launch(&mut memory, shape, Schedule::nth(seed), move || {
            // SAFETY: the buffer has as many words.
            kernel(&keys, unsafe { Global::new(address, u64::from(2 * k)) });
        });
        result.unwrap_or_else(|fault| panic!("{fault}"));
        let words: &[u32] = bytemuck::cast_slice(memory.bytes(out));
        let pairs = words.chunks(2).map(|pair| (pair[0], pair[1]));
        pairs.take_while(|pair| *pair != (0xEEEE_EEEE, 0xEEEE_EEEE)).collect()
    }
}

fn write(out: Global<u32>, place: u32, (key, index): (u32, u32)) {
    out.store(u64::from(2 * place), key);
    out.store(u64::from(2 * place + 1), index);
}

#[test]
fn a_warp_keeps_the_best_items() {
    for seed in 0..200 {
        let items = Inserted::random(seed, 32, 32);
        let (shape, k) = (Launch { blocks: 1, threads: 32, cluster_width: 1, shared_bytes: 0 }, items.k);
        let found = items.run(shape, seed, move |keys, out| {
            let mut best = WarpTopK::<u32>::new(k);
            for (round, keys) in keys.chunks(32).enumerate() {
                let own = thread::lane();
                let item = keys[own as usize].map(|key| (key, 32 * round as u32 + own));
                // SAFETY: the whole warp is here.
                unsafe { best.insert(item) };
            }
            if let Some(item) = best.item() {
                write(out, thread::lane(), item);
            }
        });
        assert_eq!(found, items.best(), "k {k}, seed {seed}");
    }
}

/// Which items are selected is unspecified, but there are `k` of them, in places of their own.
fn items_of_one_key_and_number(portion: Portion) {
    type Best = BlockTopK<u32, 64, 128, 4>;
    for seed in portion.of(0..120) {
        let width = [1, 2, 3, 8][seed as usize % 4];
        let items = Inserted::random(seed, 64 * width, Best::MAX_K);
        let shape =
            Launch { blocks: width, threads: 64, cluster_width: width, shared_bytes: Best::SHARED_BYTES };
        let (k, number) = (items.k, if seed % 3 == 0 { u32::MAX } else { 7 });
        let found = items.run(shape, seed, move |keys, out| {
            // SAFETY: the launch provides the memory, and all threads are here.
            let mut best = unsafe { Best::new(k) };
            for keys in keys.chunks(64 * width as usize) {
                let own = 64 * cluster::rank() + thread::index();
                // SAFETY: as above.
                unsafe { best.insert(keys[own as usize].map(|key| (key / 20, number))) };
            }
            let write = |place, key, index| write(out, place, (key, index));
            if width == 1 {
                // SAFETY: as above.
                unsafe { best.finish(write) };
            } else {
                // SAFETY: as above.
                unsafe { best.finish_in_cluster(write) };
            }
        });
        assert_eq!(found.len(), items.best().len(), "k {k}, {width} blocks, seed {seed}");
        assert!(width > 1 || found.is_sorted(), "{found:?}, seed {seed}");
    }
}
in_two_portions!(items_of_one_key_and_number);

fn a_cluster_keeps_the_best_items(portion: Portion) {
    type Best = BlockTopK<u32, 64, 128, 4>;
    for seed in portion.of(0..120) {
        let width = [1, 2, 3, 8][seed as usize % 4];
        let items = Inserted::random(seed, 64 * width, Best::MAX_K);
        let shape =
            Launch { blocks: width, threads: 64, cluster_width: width, shared_bytes: Best::SHARED_BYTES };
        let k = items.k;
        let mut found = items.run(shape, seed, move |keys, out| {
            // SAFETY: the launch provides the memory, and all threads are here.
            let mut best = unsafe { Best::new(k) };
            for (round, keys) in keys.chunks(64 * width as usize).enumerate() {
                let own = 64 * cluster::rank() + thread::index();
                let item = keys[own as usize].map(|key| (key, 64 * width * round as u32 + own));
                // SAFETY: as above.
                unsafe { best.insert(item) };
            }
            // SAFETY: as above.
            unsafe { best.finish_in_cluster(|place, key, index| write(out, place, (key, index))) };
        });
        found.sort_unstable();
        assert_eq!(found, items.best(), "k {k}, {width} blocks, seed {seed}");
    }
}
in_two_portions!(a_cluster_keeps_the_best_items);
