//! Calls that together reach every kernel that selects or sorts, each on few enough keys for the emulated
//! driver.

use cluster_topk::Gpu;
use cluster_topk::gpu::Forced;
use cluster_topk::gpu::{ClusterCaps, Streaming};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::UsualRows;
use cluster_topk_abi::plan::{Demand, Family, Form, Planner, ServingMode, Variant};
use cluster_topk_tests::generators::{Case, Distribution, Shape, deferred_sizes, keys, rng, scores};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Int, Mask, Number, Order, Part};
use std::collections::BTreeSet;

/// An engine that takes a certain kernel for a shape.
pub(crate) struct Call {
    pub(crate) gpu: Gpu,
    pub(crate) shape: Shape,
    /// The kernel that selects.
    pub(crate) entry: &'static str,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Options,
    /// A server's call: scores, with their lengths on the device.
    Indexer,
    /// Offsets on the device, by which launches divide the rows among them.
    Ragged,
}

impl Call {
    /// Each seed has other keys, another contract and another `k`.
    pub(crate) fn case<K: TestKey>(&self, seed: u64) -> Case<K> {
        let Shape { row, k, .. } = self.shape;
        let k = [k, k, k.div_ceil(8), k, 1, k][seed as usize % 6].min(row - 1);
        let shape = Shape { k, ..self.shape };
        match self.kind {
            Kind::Plain => plain(seed, shape),
            Kind::Options => with_options(seed, shape),
            Kind::Indexer => of_indexer(seed, shape),
            Kind::Ragged => Case::of_one_long_row(seed, shape),
        }
    }
}

/// Full rows whose length the host knows, with the options of an indexer still on them.
fn full_rows<K: TestKey>(seed: u64, shape: Shape) -> Case<K> {
    let mut case = Case::<K>::of_full_rows(seed, shape);
    if !seed.is_multiple_of(12) {
        let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
        case.keys = keys(&mut rng(seed), distribution, case.keys.len());
    }
    case.set_sizes(Number::Immediate(shape.row as i128, Int::U32, None));
    case.request.requirement.order = Some([Order::Unsorted, Order::StableSorted][seed as usize % 2]);
    case
}

fn plain<K: TestKey>(seed: u64, shape: Shape) -> Case<K> {
    let mut case = full_rows(seed, shape);
    case.request.remove(&Part::ALL);
    case
}

fn with_options<K: TestKey>(seed: u64, shape: Shape) -> Case<K> {
    let mut case = full_rows(seed, shape);
    let request = &mut case.request;
    let pages = request.index_map.pages.take().filter(|_| seed % 4 < 2);
    request.remove(&Part::ALL);
    request.index_map.offset = pages.is_none().then_some(Number::Immediate(3, Int::U32, None));
    request.index_map.pages = pages;
    request.options.tells_kth = seed % 4 == 2;
    if seed % 3 == 1 {
        let words = (0..shape.row.div_ceil(32) as u32).map(|word| !word);
        request.options.mask = Some(Mask::shared(words.collect()));
    }
    if seed % 8 == 5 {
        request.requirement.order = Some(Order::SortedByIndex);
    }
    case
}

fn of_indexer<K: TestKey>(seed: u64, shape: Shape) -> Case<K> {
    let Shape { segments, row, k } = shape;
    let mut case = Case::of_indexer(seed, shape);
    let mut lengths = case.layout().lengths();
    // A row that is only copied.
    lengths[0] = lengths[0].min(k);
    if seed % 6 == 3 {
        // A full row whose k-th key is that of most others.
        let last = segments - 1;
        let scores = scores::<K>(&mut rng(seed), row);
        let score = |index: usize| scores[if index.is_multiple_of(2 * row / k) { index } else { 0 }];
        case.keys.splice(last * row.., (0..row).map(score));
        lengths[last] = row;
    }
    case.set_sizes(deferred_sizes(&lengths, row));
    case
}

/// The divided launch of a family. An engine ignores it if the family has none.
pub(crate) const fn divided(family: Family) -> Variant {
    Variant { family, width: 1, form: Form::Divided, options_in_other_launches: false }
}

/// Those for keys of type `K`.
pub(crate) fn calls<K: TestKey>(gpu: &Gpu) -> Vec<Call> {
    let width = KeyWidth::ALL.into_iter().find(|width| width.bits() == K::BITS).expect("a key has one");
    let (mut all, mut planned) = (Vec::new(), BTreeSet::new());
    let mut add = |entry, gpu: Gpu, (segments, row, k), kind| {
        all.push(Call { gpu, shape: Shape { segments, row, k }, entry, kind })
    };
    let forced = |family| gpu.clone().with_max_multiprocessors(4).unwrap().with_variant(family);
    for (&family, has_options) in Family::ALL.iter().flat_map(|family| [(family, false), (family, true)]) {
        let is_serving = family.is_serving();
        let lengths = match family.words().name.split('-').next() {
            Some("subwarp" | "warp" | "block") => Vec::from_iter((6..15).map(|log| (1 << log) - 1)),
            _ if is_serving => vec![5000],
            _ => vec![20_000],
        };
        for row in
            lengths.into_iter().filter(|_| if has_options { family.has_options_form() } else { !is_serving })
        {
            let k = match family {
                Family::Subwarp => 8,
                // More items take more blocks than a small GPU has.
                Family::HeldWorkspace => 50,
                _ => (row / 9).min(200),
            };
            let demand = Demand { has_options, ..Demand::rows(width, 1, row as u64, k as u64) };
            let launch =
                family.launch(&Planner::H200, &demand).filter(|_| matches!(K::BITS, 16 | 32) || !has_options);
            let Some(launch) = launch.filter(|launch| planned.insert(launch.kernel.entry)) else { continue };
            let entry = launch.kernel.entry;
            if family == Family::BlockPipelined {
                // More segments than run at once.
                add(entry, forced(family).with_max_multiprocessors(1).unwrap(), (5, row, k), Kind::Plain);
                continue;
            }
            add(entry, forced(family), (1, row, k), if has_options { Kind::Options } else { Kind::Plain });
            if is_serving {
                add(entry, forced(family).with_variant(ServingMode::Misled), (1, 36_000, k), Kind::Options);
                // Rows that the registers of one block hold, and of a cluster of two.
                let in_registers = (launch.shape.threads * UsualRows::KEYS_OF_THREAD) as usize;
                let width = launch.shape.cluster_width.min(2);
                add(
                    entry,
                    forced(family).with_variant(Forced::Width(2)),
                    (3, in_registers * width as usize, k),
                    Kind::Indexer,
                );
                if width == 1 {
                    add(
                        entry,
                        forced(family).with_max_multiprocessors(2).unwrap(),
                        (100, 40_000, k),
                        Kind::Ragged,
                    );
                    let split =
                        forced(family).with_max_multiprocessors(2).unwrap().with_variant(divided(family));
                    add(
                        entry,
                        split.clone().with_variant(ServingMode::Misled),
                        (1, 30_000, k),
                        Kind::Options,
                    );
                    add(entry, split.with_max_multiprocessors(1).unwrap(), (12, 40_000, k), Kind::Ragged);
                }
            }
        }
    }
    let capped = |caps| {
        forced(Family::ClusterRadix)
            .with_cluster_caps(ClusterCaps { max_cluster_width: Some(2), ..caps })
            .unwrap()
    };
    let through_ring =
        ClusterCaps { streaming: Streaming::Always, max_resident_chunks: Some(2), ..ClusterCaps::NONE };
    // More bytes than the ring holds at once.
    let row = (80_000 / size_of::<K>()).max(20_000);
    let [ring, large_k] = [kernel_for!(width, "radix_ring"), kernel_for!(width, "radix_large_k")];
    add(ring.entry, capped(through_ring), (1, row, 50), Kind::Plain);
    // Too many items for delegates. More than one block sorts them.
    add(large_k.entry, capped(ClusterCaps::NONE), (1, row, 15_000), Kind::Plain);
    add(
        large_k.entry,
        capped(ClusterCaps::NONE).with_max_multiprocessors(1).unwrap(),
        (1, row, 3000),
        Kind::Plain,
    );
    all
}
