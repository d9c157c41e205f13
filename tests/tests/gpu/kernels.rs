//! Calls that together reach every kernel that selects or sorts, each on few enough keys for the emulated
//! driver.

use cluster_topk::Gpu;
use cluster_topk::gpu::Forced;
use cluster_topk::gpu::{ClusterCaps, Streaming};
use cluster_topk::requirement::OutputOrdering;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::UsualRows;
use cluster_topk_abi::plan::{Demand, Family, Form, Planner, ServingMode, Variant};
use cluster_topk_tests::eligible::{Case, Part, Shape};
use cluster_topk_tests::generators::{Distribution, keys, rng, scores};
use cluster_topk_tests::key::TestKey;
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
        let (shape, has_options) = (Shape { k, ..self.shape }, self.kind == Kind::Options);
        match self.kind {
            Kind::Indexer => {
                let mut case = Case::of_indexer(seed, shape);
                // A row that is only copied.
                case.ends[0] = case.ends[0].min(k as u32);
                if seed % 6 == 3 {
                    // A full row whose k-th key is that of most others.
                    let (last, scores) = (shape.segments - 1, scores::<K>(&mut rng(seed), row));
                    let score =
                        |index: usize| scores[if index.is_multiple_of(2 * row / k) { index } else { 0 }];
                    case.keys.splice(last * row.., (0..row).map(score));
                    case.ends[last] = case.begins[last] + row as u32;
                }
                return Case { states_bound: true, ..case };
            }
            Kind::Ragged => return Case::of_one_long_row(seed, shape),
            Kind::Plain | Kind::Options => {}
        }
        let mut case = Case::<K>::of_full_rows(seed, shape);
        if !seed.is_multiple_of(12) {
            let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
            case.keys = keys(&mut rng(seed), distribution, case.keys.len());
        }
        case.contract.ordering = [OutputOrdering::Unsorted, OutputOrdering::StableSorted][seed as usize % 2];
        let pages = case.pages.take().filter(|_| has_options && seed % 4 < 2);
        Part::ALL.into_iter().for_each(|part| case.remove(part));
        if has_options {
            (case.offset, case.pages, case.tells_kth) = (pages.is_none().then_some(3), pages, seed % 4 == 2);
            case.mask = (seed % 3 == 1).then(|| (0..row.div_ceil(32) as u32).map(|word| !word).collect());
            (case.each, case.mask_pitch) = (false, row.div_ceil(32));
            case.contract.ordering =
                if seed % 8 == 5 { OutputOrdering::SortedByIndex } else { case.contract.ordering };
        }
        Case { states_bound: false, ..case }
    }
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
