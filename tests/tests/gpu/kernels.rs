//! Helpers that force a kernel, and a list of calls that together reach every selection and sort kernel. Each
//! call is small enough for the emulated driver.

use super::long_rows;
use cluster_topk::Gpu;
use cluster_topk::gpu::PlannerOverride;
use cluster_topk::gpu::{ClusterCaps, Streaming};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::{KeyKind, KeyWidth};
use cluster_topk_abi::params::FastPathParams;
use cluster_topk_abi::plan::{
    CallFlags, Family, KernelName, LaunchStyle, Planner, Problem, ProblemSize, SelectionLaunch, ServingMode,
    Variant,
};
use cluster_topk_abi::selector::Backend;
use cluster_topk_device::{KERNELS, Kernel};
use cluster_topk_tests::generators::{Case, Distribution, Shape, deferred_sizes, keys, rng, scores};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Int, Mask, Number, Order, Part};

/// An engine and a shape for which the planner must choose a particular kernel.
pub(crate) struct Call {
    pub(crate) gpu: Gpu,
    pub(crate) shape: Shape,
    /// The entry point of the selection kernel.
    pub(crate) entry: &'static str,
    kind: Kind,
    pub(crate) is_ascending: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    /// A plain call whose items are always sorted.
    Sorted,
    Options,
    /// A server's call: scores, with their lengths on the device.
    Indexer,
    /// The same with a row that the registers do not hold.
    LongRow,
    /// Offsets on the device, by which launches divide the rows among them.
    Ragged,
    /// Any call that the prefill kernel takes.
    Prefill,
}

impl Call {
    /// Returns a case for this kernel. The keys, the contract and `k` vary with the seed.
    pub(crate) fn case<K: TestKey>(&self, seed: u64) -> Case<K> {
        let Shape { row, k, .. } = self.shape;
        let k = [k, k, k.div_ceil(8), k, 1, k][seed as usize % 6].min(row - 1);
        let shape = Shape { k, ..self.shape };
        let mut case = match self.kind {
            Kind::Plain | Kind::Sorted => plain(seed, shape),
            Kind::Options => with_options(seed, shape),
            Kind::Indexer => of_indexer(seed, shape),
            Kind::LongRow => long_rows::case(seed, shape),
            Kind::Ragged => Case::of_one_long_row(seed, shape),
            Kind::Prefill => Case::of_prefill(seed, shape),
        };
        if self.is_ascending {
            case.request.requirement.order = Some(Order::SortedByIndex);
        } else if self.kind == Kind::Sorted
            || (matches!(self.kind, Kind::Indexer | Kind::LongRow) && seed % 5 >= 3)
        {
            case.request.requirement.order = Some(Order::StableSorted);
        }
        case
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

/// Returns a case with full rows and no options.
pub(crate) fn plain<K: TestKey>(seed: u64, shape: Shape) -> Case<K> {
    let mut case = full_rows(seed, shape);
    case.request.remove(&Part::ALL);
    case
}

/// Returns a case with full rows and an index offset or a page table. Some seeds add a mask, the k-th key, or
/// output in index order.
pub(crate) fn with_options<K: TestKey>(seed: u64, shape: Shape) -> Case<K> {
    let mut case = full_rows(seed, shape);
    let request = &mut case.request;
    let pages = request.index_map.pages.take().filter(|_| seed % 4 < 2);
    request.remove(&Part::ALL);
    request.index_map.offset = pages.is_none().then_some(Number::Immediate(3, Int::U32, None));
    request.index_map.pages = pages;
    request.options.writes_kth_keys = seed % 4 == 2;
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

/// Returns the kernels that `gpu` can run.
pub(crate) fn kernels_of(gpu: &Gpu) -> impl Iterator<Item = &'static Kernel> {
    let has_clusters = gpu.compute_capability().cluster_capable();
    KERNELS.iter().filter(move |kernel| has_clusters || !kernel.needs_cluster)
}

/// Returns the engine with `family` forced, or `None` if the GPU does not support that family. In that case
/// another family would silently run the calls.
pub(crate) fn forcing(gpu: &Gpu, family: Family) -> Option<Gpu> {
    let has_family = family.backend() != Backend::Cluster || gpu.compute_capability().cluster_capable();
    has_family.then(|| gpu.clone().with_variant(family))
}

/// Returns the variant with this name, and panics if there is none.
pub(crate) fn named(name: &str) -> Variant {
    Variant::from_name(name).expect("a variant has that name")
}

/// Returns the family's divided launch, if it has one.
pub(crate) fn divided_if_any(family: Family) -> Option<Variant> {
    Variant::for_family(family).find(|variant| variant.style == LaunchStyle::Divided)
}

/// Returns the family's divided launch, and panics if it has none.
pub(crate) fn divided(family: Family) -> Variant {
    divided_if_any(family).expect("the family divides rows")
}

/// One of the compiled forms of a family's kernels.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KernelForm {
    Plain,
    Options,
    Ascending,
}

/// A launch of a kernel, with a row length and a `k` for which its family chooses that launch.
#[derive(Clone, Copy)]
pub(crate) struct Reached {
    pub(crate) launch: SelectionLaunch,
    pub(crate) row: usize,
    pub(crate) k: usize,
}

fn width_of<K: TestKey>() -> KeyWidth {
    KeyWidth::ALL.into_iter().find(|width| width.bits() == K::BITS).expect("a key has one")
}

/// Returns each kernel that a family has in this form for keys of type `K`, once.
pub(crate) fn reached<K: TestKey>(family: Family, form: KernelForm) -> Vec<Reached> {
    let has_form = match form {
        KernelForm::Plain => true,
        KernelForm::Options => family.has_options_form() && matches!(K::BITS, 16 | 32),
        KernelForm::Ascending => family.is_serving(),
    };
    if !has_form {
        return Vec::new();
    }
    let rows = if family.is_serving() || family.is_prefill() {
        vec![5000]
    } else if family == Family::Sort {
        vec![1500]
    } else if family.description().backend == Backend::Baseline {
        // These have a kernel for each of several lengths.
        Vec::from_iter((6..15).map(|log| (1 << log) - 1))
    } else {
        vec![20_000]
    };
    let of_row = |row: usize| {
        let k = match family {
            Family::Network => row / 2,
            Family::Subwarp => 8,
            Family::Sort => 1400,
            _ => (row / 9).min(200),
        };
        let mut flags = match form {
            KernelForm::Plain => CallFlags::empty(),
            KernelForm::Options => CallFlags::MAPS_INDICES,
            KernelForm::Ascending => CallFlags::BY_INDEX,
        };
        flags.set(CallFlags::PLAIN_FLOAT_ROWS, K::TYPE.kind() == KeyKind::Float);
        let size = ProblemSize { num_segments: 1, max_segment_size: row as u64, max_k: k as u64 };
        let demand = Problem::new(width_of::<K>(), size, flags);
        Some(Reached { launch: family.launch_if_forced(&Planner::H200, &demand)?, row, k })
    };
    let mut all = Vec::from_iter(rows.into_iter().filter_map(of_row));
    all.dedup_by_key(|kernel| kernel.launch.kernel.entry);
    all
}

/// Returns calls that reach each kernel that the GPU has for keys of type `K`.
pub(crate) fn calls<K: TestKey>(gpu: &Gpu) -> Vec<Call> {
    // Within a family, too, nothing is left to the estimates.
    let forced = |family: Family| {
        let gpu = forcing(gpu, family)?.with_max_multiprocessors(4).unwrap();
        Some(match family {
            Family::SampledCooperative => gpu.with_variant(named("sampled-cooperative")),
            _ => gpu.with_variant(PlannerOverride::Width(4)),
        })
    };
    let mut all: Vec<Call> = Vec::new();
    for &family in Family::ALL {
        let Some(gpu) = forced(family) else { continue };
        for form in [KernelForm::Plain, KernelForm::Options, KernelForm::Ascending] {
            for kernel in reached::<K>(family, form) {
                // Two families of blocks share some kernels.
                if all.iter().all(|call| call.entry != kernel.launch.kernel.entry) {
                    all.extend(calls_of_kernel(gpu.clone(), kernel, form));
                }
            }
        }
    }
    if let Some((few_blocks, whole_gpu)) =
        forced(Family::ClusterRadix).zip(forcing(gpu, Family::ClusterRadix))
    {
        all.extend(further_radix_calls::<K>(&few_blocks, whole_gpu));
    }
    all
}

/// `gpu` forces the kernel's family.
fn calls_of_kernel(gpu: Gpu, Reached { launch, row, k }: Reached, form: KernelForm) -> Vec<Call> {
    let call = |gpu: Gpu, segments, row, kind| Call {
        gpu,
        shape: Shape { segments, row, k },
        entry: launch.kernel.entry,
        kind,
        is_ascending: form == KernelForm::Ascending,
    };
    let with_multiprocessors = |count| gpu.clone().with_max_multiprocessors(count).unwrap();
    match (launch.family, form) {
        // One kernel serves calls with and without options.
        (Family::Serving(_) | Family::ServingCluster(_), KernelForm::Plain) => Vec::new(),
        (Family::Serving(_) | Family::ServingCluster(_), _) => {
            let width = launch.shape.cluster_width.min(2);
            let in_registers = (width * launch.shape.threads * FastPathParams::KEYS_PER_THREAD) as usize;
            let mut calls = vec![
                call(gpu.clone(), 1, row, Kind::Options),
                call(gpu.clone().with_variant(ServingMode::UnreliableSample), 1, 36_000, Kind::Options),
                call(gpu.clone().with_variant(PlannerOverride::Width(2)), 3, in_registers, Kind::Indexer),
                call(
                    gpu.clone().with_variant(PlannerOverride::Width(2)),
                    1,
                    in_registers + 2000,
                    Kind::LongRow,
                ),
            ];
            if width == 1 {
                calls.push(call(with_multiprocessors(2), 100, 40_000, Kind::Ragged));
                if let Some(divided) = divided_if_any(launch.family) {
                    let dividing = |count| with_multiprocessors(count).with_variant(divided);
                    let entry = divided_entry(launch.kernel);
                    let divided_calls = [
                        call(
                            dividing(2).with_variant(ServingMode::UnreliableSample),
                            1,
                            30_000,
                            Kind::Options,
                        ),
                        call(dividing(2), 1, 2 * in_registers, Kind::LongRow),
                        call(dividing(1), 12, 40_000, Kind::Ragged),
                    ];
                    calls.extend(divided_calls.map(|call| Call { entry, ..call }));
                }
                if form != KernelForm::Ascending {
                    // With a selected key for each thread, a short row has another end.
                    let mut many_items = call(gpu.clone(), 2, in_registers, Kind::Indexer);
                    many_items.shape.k = launch.shape.threads as usize;
                    calls.push(many_items);
                }
            }
            calls
        }
        (Family::Prefill(_), _) => vec![call(gpu, 2, row, Kind::Prefill)],
        (Family::Sort, _) => vec![call(gpu, 1, row, Kind::Sorted)],
        (_, KernelForm::Plain) => vec![call(gpu, 1, row, Kind::Plain)],
        _ => vec![call(gpu, 1, row, Kind::Options)],
    }
}

/// The kernel that replaces a serving kernel of single blocks in a divided launch.
fn divided_entry(of_blocks: KernelName) -> &'static str {
    let entry = of_blocks.entry.replace("serving", "serving_divided");
    KERNELS.iter().find(|kernel| kernel.entry == entry).expect("each has one").entry
}

/// Returns the length of a row that does not fit in the ring buffer of cluster radix.
pub(crate) fn beyond_the_ring<K>() -> usize {
    (80_000 / size_of::<K>()).max(20_000)
}

/// Caps with which cluster radix streams a row of [`beyond_the_ring`] keys through its ring buffer.
pub(crate) const THROUGH_RING: ClusterCaps =
    ClusterCaps { streaming: Streaming::Always, max_resident_chunks: Some(2), ..ClusterCaps::NONE };

/// The kernels of cluster radix that only caps or a large `k` reach. Both engines force that family.
fn further_radix_calls<K: TestKey>(gpu: &Gpu, whole_gpu: Gpu) -> [Call; 4] {
    let capped = |caps| gpu.clone().with_cluster_caps(caps).unwrap().with_variant(PlannerOverride::Width(2));
    let call = |kernel: KernelName, gpu, k| Call {
        gpu,
        shape: Shape { segments: 1, row: beyond_the_ring::<K>(), k },
        entry: kernel.entry,
        kind: Kind::Plain,
        is_ascending: false,
    };
    let large_k = kernel_for!(width_of::<K>(), "radix_large_k");
    [
        call(kernel_for!(width_of::<K>(), "radix_ring"), capped(THROUGH_RING), 50),
        // Too many items for delegates. More than one block sorts them.
        call(large_k, capped(ClusterCaps::NONE), 16_500),
        // With more blocks, these have small shares, and another kernel.
        Call { gpu: whole_gpu.with_variant(PlannerOverride::Width(2)), ..call(large_k, gpu.clone(), 16_500) },
        call(large_k, capped(ClusterCaps::NONE).with_variant(PlannerOverride::Width(1)), 3000),
    ]
}
