//! What calls cost, as the emulated driver counts it: launches, workspace, bytes read and instructions.

use super::harness::Tests;
use super::kernels::divided;
use cluster_topk::args::Argument;
use cluster_topk::cudarc::driver::{CudaContext, CudaSlice, CudaStream, DevicePtr};
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::sampling::{Draw, sample_all};
use cluster_topk::{Gpu, Mask, NanOrder, PageTable};
use cluster_topk_abi::plan::BlockSize::{T256, T512, T1024};
use cluster_topk_abi::plan::{Family, ServingMode};
use cluster_topk_abi::policy::SegmentLines;
use cluster_topk_tests::generators::rng;
use rand::RngExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::{env, fs};

pub(crate) fn add(tests: &mut Tests) {
    macro_rules! add {
        ($test:ident, $multiprocessors:literal) => {
            let folder = concat!(env!("CARGO_TARGET_TMPDIR"), "/work/", stringify!($test));
            let settings = [("EMULATED_PROFILE", folder), ("EMULATED_MULTIPROCESSORS", $multiprocessors)];
            tests.add_on_emulated(concat!("work::", stringify!($test)), &settings, $test);
        };
    }
    add!(options_cost_no_launch, "2");
    add!(options_cost_no_launch_of_a_group, "132");
    add!(magnitudes_are_not_copied, "2");
    add!(counters_spare_the_fill, "8");
    add!(short_rows_in_wide_buffers, "132");
    add!(ragged_segments_by_their_mean, "2");
    add!(no_keys_are_slow, "132");
    add!(no_period_is_slow, "132");
    add!(second_attempts, "132");
    add!(the_usual_path, "132");
    add!(plain_calls_take_the_usual_path, "132");
    add!(the_longest_path, "132");
    add!(a_stream_is_under_way_and_has_few_barriers, "132");
    add!(multiprocessors_read_alike, "132");
    add!(the_order_of_nans_is_free, "132");
    add!(a_router_reads_once, "132");
    add!(a_draw_without_top_k_sorts_nothing, "132");
}

/// A call for the `k` largest keys of each row, and their indices.
#[derive(Clone, Copy, Debug)]
struct Call<'a> {
    rows: usize,
    pitch: usize,
    k: usize,
    /// The length of all rows, if only the device knows it.
    length: Option<usize>,
    options: &'a [&'a str],
    /// The family that is forced, and the number of multiprocessors that the planner counts on.
    forced: Option<(Family, u32)>,
    mode: ServingMode,
}

#[derive(Debug, Default)]
pub(crate) struct Work {
    /// The kernels, and `memset` for a fill.
    pub(crate) steps: Vec<String>,
    is_cooperative: bool,
    workspace: usize,
    /// Bytes of keys.
    read: usize,
    /// The instructions of the busiest block of each launch, added up.
    pub(crate) busiest: f64,
    /// The most bytes that one block has read from one buffer.
    most_read: usize,
    /// Block barriers, cluster barriers and dependent loads on the longest path of the last launch.
    pub(crate) path: [u32; 3],
    /// The most bytes that a block has had on their way at a barrier.
    in_flight: usize,
}

const OPTIONS: [&str; 13] = [
    "mask", "first", "last", "nans", "kth", "better", "offsets", "pages", "fill", "by index", "raw",
    "counts", "skip",
];

/// An engine with counters, as that of Python has them.
pub(crate) fn counting(stream: &Arc<CudaStream>) -> Gpu {
    let gpu = Gpu::on(stream.clone()).unwrap();
    let counters = cluster_topk::gpu::Counters::new(&gpu).unwrap();
    // SAFETY: all calls are on that stream.
    unsafe { gpu.with_counters(&counters) }.unwrap()
}

pub(crate) fn stream() -> Arc<CudaStream> {
    fs::create_dir_all(env::var_os("EMULATED_PROFILE").unwrap()).unwrap();
    CudaContext::new(0).unwrap().new_stream().unwrap()
}

/// The work of what `run` enqueues.
pub(crate) fn counted<K>(stream: &Arc<CudaStream>, keys: &CudaSlice<K>, run: impl FnOnce()) -> Work {
    let folder = PathBuf::from(env::var_os("EMULATED_PROFILE").unwrap());
    stream.synchronize().unwrap();
    fs::write(folder.join("work.csv"), "").unwrap();
    run();
    stream.synchronize().unwrap();
    let (mut work, of_keys) = (Work::default(), format!("{}:", keys.device_ptr(stream).0));
    for line in fs::read_to_string(folder.join("work.csv")).unwrap().lines() {
        let fields: Vec<&str> = line.split(',').collect();
        work.steps.push(fields[0].into());
        if let [
            _,
            cooperative,
            _,
            busiest,
            most_read,
            barriers,
            cluster_barriers,
            loads,
            in_flight,
            read @ ..,
        ] = &fields[..]
        {
            work.most_read = work.most_read.max(most_read.parse().unwrap());
            work.path = [barriers, cluster_barriers, loads].map(|count| count.parse().unwrap());
            work.in_flight = in_flight.parse().unwrap();
            work.is_cooperative |= *cooperative == "true";
            work.busiest += busiest.parse::<f64>().unwrap();
            work.read += read
                .iter()
                .filter_map(|read| read.strip_prefix(&of_keys)?.parse::<usize>().ok())
                .sum::<usize>();
        }
    }
    work
}

impl Call<'_> {
    const fn plain(rows: usize, pitch: usize, k: usize) -> Self {
        Self { rows, pitch, k, length: None, options: &[], forced: None, mode: ServingMode::Usual }
    }

    /// Runs it on the keys that `key` gives for each index and a standard normal number. Without options it
    /// checks the result.
    fn work(self, stream: &Arc<CudaStream>, mut key: impl FnMut(usize, f32) -> f32) -> Work {
        let Self { rows, pitch, k, length, options, forced, mode } = self;
        let (rng, len) = (&mut rng(3), length.unwrap_or(pitch));
        let mut normal = || (0..12).map(|_| rng.random::<f32>()).sum::<f32>() - 6.0;
        let mut host = vec![0.0; rows * pitch];
        host.chunks_mut(pitch).for_each(|row| (0..len).for_each(|index| row[index] = key(index, normal())));
        let (keys, lengths) =
            (stream.clone_htod(&host).unwrap(), stream.clone_htod(&vec![len as i32; rows]).unwrap());
        let (words, pages) = (pitch.div_ceil(32), pitch.div_ceil(64) + 1);
        let [mask, table] =
            [words, pages].map(|pitch| stream.clone_htod(&vec![0x5a5a_1234u32; rows * pitch]).unwrap());
        let [mut indices, mut raw, mut better, mut counts] =
            [k, k, 1, 1].map(|each| stream.alloc_zeros::<u32>(rows * each).unwrap());
        let (mut kth, mut workspace) =
            (stream.alloc_zeros::<f32>(rows).unwrap(), stream.alloc_zeros::<u8>(16 << 20).unwrap());

        let size =
            length.map_or(pitch.lower(), |_| DeferredSequence::new(&lengths).bounds(0..=pitch).lower());
        let segments = Segments::rows(&keys, rows, size)
            .pitch(pitch)
            .next_n(if options.contains(&"next_n") { 3 } else { 1 });
        let mut request = max_indices(segments, k, &mut indices);
        let mut contract = Contract::WEAKEST;
        let has = |option| options.contains(&option);
        macro_rules! add {
            ($($option:literal => $method:ident($($argument:expr),*),)*) => { $(if has($option) { request = request.$method($($argument),*); })* };
        }
        add! {
            "mask" => mask(Mask::rows(&mask, words)),
            "first" => always_first(4),
            "last" => always_last(3),
            "nans" => nan_order(NanOrder::Last),
            "kth" => kth_keys(&mut kth),
            "better" => better_counts(&mut better),
            "offsets" => index_offsets(5),
            "pages" => paged(PageTable::rows(&table, pages), 64),
            "fill" => fill_with(u32::MAX),
            "raw" => raw_indices(&mut raw),
            "counts" => item_counts(&mut counts),
            "skip" => skip_negative_infinity(),
            "magnitude" => by_magnitude(),
        }
        if has("by index") {
            contract.ordering = OutputOrdering::SortedByIndex;
        }
        let force =
            |gpu: Gpu, (family, most)| gpu.with_variant(family).with_max_multiprocessors(most).unwrap();
        let env = Env::gpu(forced.into_iter().fold(counting(stream).with_variant(mode), force))
            .require_contract(contract)
            .unwrap();
        let bytes = request.workspace_bytes(&env).unwrap();
        let work = counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());

        let indices = stream.clone_dtoh(&indices).unwrap();
        for (row, indices) in host.chunks(pitch).zip(indices.chunks(k)).filter(|_| options.is_empty()) {
            let mut indices = indices[..k.min(len)].to_vec();
            indices.sort_unstable();
            indices.dedup();
            let [found, all] =
                [indices.iter().map(|&index| row[index as usize]).collect(), row[..len].to_vec()].map(
                    |mut keys: Vec<f32>| {
                        keys.sort_by(|one, other| other.total_cmp(one));
                        keys
                    },
                );
            assert_eq!(found, all[..k.min(len)], "{self:?}");
        }
        Work { workspace: bytes, ..work }
    }

    fn of_normal_keys(self, stream: &Arc<CudaStream>) -> Work {
        self.work(stream, |_, normal| normal)
    }

    /// Each of the `alone` options, and all together, take one launch and no workspace. Keys are read once, a
    /// sample and the selected ones again.
    fn options_cost_nothing(self, family: &str, alone: &[&str]) {
        let stream = &stream();
        // With the order of NaNs alone a call is a plain one.
        for options in alone.chunks(1).filter(|options| *options != ["nans"]).chain([&OPTIONS[..]]) {
            let work = Call { options, ..self }.of_normal_keys(stream);
            // Every kernel can fill, so that is the plain call.
            let (family, most_read) = match options {
                ["fill"] => ("", self.of_normal_keys(stream).read),
                // Each block of a cluster takes the same sample.
                _ if family == "serving_cluster" => (family, self.pitch * 5 + 16 * self.k),
                _ => (family, self.rows * (self.pitch * 9 / 2 + 16 * self.k)),
            };
            assert!(
                matches!(&work.steps[..], [kernel] if kernel.starts_with(family)),
                "{options:?}: {work:?}"
            );
            assert!(work.workspace == 0 && work.read <= most_read, "{options:?}: {work:?}");
        }
    }
}

fn options_cost_no_launch() {
    Call::plain(5, 1000, 50).options_cost_nothing("warp", &OPTIONS);
    Call::plain(2, 8000, 2048).options_cost_nothing("serving", &OPTIONS);
    Call::plain(2, 70_000, 4096).options_cost_nothing("serving", &["mask", "by index"]);
    Call::plain(4, 40_000, 50).options_cost_nothing("serving", &OPTIONS);
}

fn options_cost_no_launch_of_a_group() {
    Call::plain(1, 40_000, 50).options_cost_nothing("serving_cluster", &OPTIONS);
    // With a workspace the planner expects more blocks than a cluster has to be faster.
    Call { forced: Some((Family::ServingCluster(T512), 132)), ..Call::plain(1, 300_000, 512) }
        .options_cost_nothing("serving_cluster", &[]);
}

fn magnitudes_are_not_copied() {
    for (rows, pitch, k) in [(5, 100, 50), (2, 70_000, 4096)] {
        let work = Call { options: &["magnitude"], ..Call::plain(rows, pitch, k) }.of_normal_keys(&stream());
        assert!(work.steps.len() == 1 && work.workspace == 0 && work.read < 5 * rows * pitch, "{work:?}");
    }
    // A warp for each of many short rows is worth a copy.
    let work = Call { options: &["magnitude"], ..Call::plain(300, 16, 4) }.of_normal_keys(&stream());
    assert!(work.steps.iter().all(|step| !step.starts_with("serving")), "{work:?}");
}

fn the_order_of_nans_is_free() {
    let stream = &stream();
    for (rows, pitch, k) in
        [(4096, 16, 4), (5, 1000, 50), (2, 8000, 2048), (1, 131_072, 64), (1, 300_000, 5000)]
    {
        let plain = Call::plain(rows, pitch, k);
        let [plain, nans] =
            [plain, Call { options: &["nans"], ..plain }].map(|call| call.of_normal_keys(stream));
        assert!(
            (&nans.steps, nans.workspace, nans.path) == (&plain.steps, plain.workspace, plain.path),
            "{nans:?}, {plain:?}"
        );
    }
}

/// The calls of an indexer for one row, as the planner serves them. More warps execute more instructions, so
/// the smallest block has its own limit.
fn the_usual_path() {
    let stream = &stream();
    for (pitch, k, forced, most, cluster_barriers) in [
        (4096, 512, Some((Family::Serving(T256), 132)), 7000.0, 0),
        (4096, 512, None, 9000.0, 0),
        (8192, 2048, None, 16_000.0, 0),
        (131_072, 2048, None, 16_000.0, 3),
    ] {
        let call =
            Call { length: Some(pitch), options: &["pages", "fill"], forced, ..Call::plain(1, pitch, k) };
        let work = call.of_normal_keys(stream);
        assert!(
            work.steps.len() == 1 && work.busiest <= most && work.path[1..] == [cluster_barriers, 1],
            "{work:?}"
        );
        // Masked keys, and a forced one, do not stretch the range.
        let masked = call.work(stream, |i, z| {
            [f32::NEG_INFINITY, -1e9, f32::INFINITY].get(i % 1000).map_or(z, |&key| key)
        });
        assert!(masked.path == work.path, "{masked:?}");
        let shared = Call { options: &["pages", "fill", "next_n"], ..call }.of_normal_keys(stream);
        assert!(
            shared.steps == work.steps && shared.path == work.path && shared.busiest <= most,
            "{shared:?}"
        );
    }
}

/// Where the serving kernel was faster than the plain ones on an H200. Sorted output is not for that path,
/// and keeps its kernels.
fn plain_calls_take_the_usual_path() {
    let stream = &stream();
    for (rows, pitch) in [(1, 8192), (1, 32_768), (8, 32_768), (1, 131_072)] {
        let work = Call::plain(rows, pitch, 2048).of_normal_keys(stream);
        assert!(matches!(&work.steps[..], [kernel] if kernel.starts_with("serving")), "{work:?}");
        assert_eq!(work.path[2], 1, "{rows} x {pitch}: {work:?}");
    }
    // A row of whole vectors, whose indices have 64 bits; one that ends within a vector; one of integers.
    let env = Env::gpu(counting(stream)).require((NotGuaranteed, Unspecified, Unsorted));
    let floats = logits(stream, 32_768);
    let odd = logits(stream, 32_767);
    let integers = stream.clone_htod(&Vec::from_iter(0..32_768u32)).unwrap();
    let mut wide = stream.alloc_zeros::<i64>(2048).unwrap();
    let mut narrow = stream.alloc_zeros::<u32>(2048).unwrap();
    let work = counted(stream, &floats, || {
        max_indices(Segments::rows(&floats, 1, 32_768), 2048, &mut wide).run(&env).unwrap();
        max_indices(Segments::rows(&odd, 1, 32_767), 2048, &mut narrow).run(&env).unwrap();
        max_indices(Segments::rows(&integers, 1, 32_768), 2048, &mut narrow).run(&env).unwrap();
    });
    assert!(
        work.steps.len() == 3 && !work.steps.iter().any(|kernel| kernel.starts_with("serving")),
        "{work:?}"
    );
}

/// On the general path the loads are those of the length, of the keys, and of the page table.
fn the_longest_path() {
    let stream = &stream();
    for (pitch, k, family, path) in [
        (4096, 512, Family::Serving(T1024), [5, 0, 3]),
        (4096, 512, Family::Serving(T256), [5, 0, 3]),
        (8192, 2048, Family::Serving(T512), [5, 0, 3]),
        (16_384, 2048, Family::Serving(T1024), [5, 0, 3]),
        (131_072, 2048, Family::ServingCluster(T1024), [5, 3, 3]),
    ] {
        let call = Call {
            length: Some(pitch - 1),
            options: &["pages", "fill"],
            forced: Some((family, 132)),
            mode: ServingMode::General,
            ..Call::plain(1, pitch, k)
        };
        let work = call.of_normal_keys(stream);
        assert_eq!((work.steps.len(), work.path), (1, path), "{call:?}: {work:?}");
    }
}

/// A block and a cluster. The only barriers with keys on their way are those that come before the bound is
/// known.
fn a_stream_is_under_way_and_has_few_barriers() {
    let stream = &stream();
    for (family, multiprocessors, pitch, in_flight, barriers) in [
        (Family::Serving(T1024), 1, 32_768, 128 << 10, [7, 0]),
        (Family::Serving(T512), 1, 65_536, 64 << 10, [7, 0]),
        (Family::ServingCluster(T1024), 2, 131_072, 128 << 10, [6, 2]),
        (Family::ServingCluster(T1024), 132, 1 << 20, 128 << 10, [6, 2]),
    ] {
        let plain = Call::plain(1, pitch, 2048);
        let call = Call {
            length: Some(pitch),
            options: &["pages", "fill"],
            forced: Some((family, multiprocessors)),
            ..plain
        };
        let work = call.of_normal_keys(stream);
        assert!(
            work.steps.len() == 1 && work.in_flight == in_flight && work.path[..2] == barriers,
            "{call:?}: {work:?}"
        );
        assert!(work.read < 4 * pitch * 9 / 8 + 16, "{call:?}: {work:?}");
    }
}

/// One row in ten is full, and the others have 1,024 to 8,192 keys. Each multiprocessor runs one block.
fn multiprocessors_read_alike() {
    let stream = &stream();
    // For the first two the planner takes clusters, which were faster in a prototype.
    for (rows, pitch, is_pinned) in [(1, 1 << 20, true), (64, 1 << 17, true), (256, 1 << 18, false)] {
        let length = |row: usize| if row % 10 == 3 || rows == 1 { pitch } else { 1024 + row * 2731 % 7168 };
        let (rng, mut keys) = (&mut rng(3), vec![0f32; rows * pitch]);
        (0..rows).for_each(|row| keys[row * pitch..][..length(row)].fill_with(|| rng.random()));
        let lengths = Vec::from_iter((0..rows).map(|row| length(row) as i32));
        let (keys, lengths) = (stream.clone_htod(&keys).unwrap(), stream.clone_htod(&lengths).unwrap());
        let mut out = stream.alloc_zeros::<u32>(rows * 2048).unwrap();
        let segments =
            Segments::rows(&keys, rows, DeferredSequence::new(&lengths).bounds(0..=pitch)).pitch(pitch);
        let gpu = Gpu::on(stream.clone()).unwrap();
        let env = Env::gpu(if is_pinned { gpu.with_variant(divided(Family::Serving(T1024))) } else { gpu });
        let env = env.require((NotGuaranteed, Unspecified, Unsorted));
        let request = max_indices(segments, 2048, &mut out);
        let mut workspace = stream.clone_htod(&vec![1u8; request.workspace_bytes(&env).unwrap()]).unwrap();
        let work = counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());
        let (kernel, blocks) = if is_pinned { ("serving_32_t1024", 132) } else { ("serving_32_t512", 264) };
        // Up to half of the blocks are kept for the short rows, which have few keys.
        let most_halves = if rows == 1 { 3 } else { 4 };
        assert!(2 * work.most_read <= most_halves * work.read / blocks, "{rows} x {pitch}: {work:?}");
        assert!(!work.is_cooperative && work.steps == ["memset", kernel], "{work:?}");
    }
}

/// Each call must leave them ready for the next, also one whose sample has misled. A split row passes twelve
/// barriers.
fn counters_spare_the_fill() {
    let (stream, len) = (&stream(), 100_000);
    let gpu = counting(stream).with_variant(divided(Family::Serving(T1024)));
    for (nth, mode) in [ServingMode::Usual, ServingMode::Misled, ServingMode::Usual].into_iter().enumerate() {
        let mut on_host = stream.clone_dtoh(&logits(stream, 2 * len)).unwrap();
        on_host.rotate_left(1001 * nth);
        let (keys, mut expected) = (stream.clone_htod(&on_host).unwrap(), vec![0u32; 2 * 512]);
        max_indices(Segments::rows(&on_host, 2, len), 512, &mut expected).run(&Env::cpu()).unwrap();
        let env = Env::gpu(gpu.clone().with_variant(mode)).require((NotGuaranteed, Unspecified, Unsorted));
        let mut out = stream.alloc_zeros::<u32>(2 * 512).unwrap();
        let request = max_indices(Segments::rows(&keys, 2, len), 512, &mut out);
        let mut workspace = stream.clone_htod(&vec![1u8; request.workspace_bytes(&env).unwrap()]).unwrap();
        let work = counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());
        assert!(work.steps == ["serving_32_t1024"] && (work.path[0] == 12 || nth > 0), "{work:?}");
        let mut found = stream.clone_dtoh(&out).unwrap();
        found.chunks_mut(512).chain(expected.chunks_mut(512)).for_each(<[u32]>::sort_unstable);
        assert_eq!(found, expected);
    }
}

fn short_rows_in_wide_buffers() {
    let stream = &stream();
    // With a workspace a second launch pays for such a width.
    let work = Call { length: Some(3000), ..Call::plain(1, 1 << 22, 64) }.of_normal_keys(stream);
    assert!(!work.is_cooperative && !work.steps.contains(&"memset".into()), "{work:?}");
    for pitch in [16_384, 131_072, 1 << 20] {
        for length in [60, 3000, 8000, 16_000] {
            let call = Call { length: Some(length), ..Call::plain(1, pitch, 64) };
            let work = call.of_normal_keys(stream);
            assert!(!work.is_cooperative && !work.steps.contains(&"memset".into()), "{call:?}: {work:?}");
            if length <= call.k {
                // The usual path loads before it looks at the length: early loads what a cluster holds, and
                // others the row.
                let read = |mode| Call { mode, ..call }.of_normal_keys(stream).read;
                assert!(work.read <= 4 * pitch.min(1 << 18), "{call:?}: {work:?}");
                assert!(read(ServingMode::AfterLength) <= 4 * length, "{call:?}");
                assert_eq!(read(ServingMode::General), 0, "{call:?}");
                continue;
            }
            // The width of the buffer decides the size of a block, and each of its warps takes some hundred
            // instructions for any row.
            let own = Call { length: Some(length), ..Call::plain(1, length, 64) }.of_normal_keys(stream);
            assert!(
                work.steps.len() == 1 && work.busiest <= 2.1 * own.busiest,
                "{call:?}: {work:?}, {own:?}"
            );
        }
    }
}

/// Without `max_length` each of these segments could hold all keys.
fn ragged_segments_by_their_mean() {
    let (stream, segments) = (&stream(), 256);
    let keys: Vec<f32> = (0..segments * 200).map(|index| (index * 7919 % 10_007) as f32).collect();
    let offsets: Vec<u32> = (0..=segments).map(|segment| segment * 200).collect();
    let (keys, offsets) = (stream.clone_htod(&keys).unwrap(), stream.clone_htod(&offsets).unwrap());
    let mut out = stream.alloc_zeros::<u32>(segments as usize * 8).unwrap();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let stated = counted(stream, &keys, || {
        max_indices(Segments::ragged(&keys, &offsets).max_length(200), 8, &mut out).run(&env).unwrap()
    });
    let unknown = counted(stream, &keys, || {
        max_indices(Segments::ragged(&keys, &offsets), 8, &mut out).run(&env).unwrap()
    });
    // The second launch finds nothing to do. A block has eight segments there, and four otherwise.
    assert_eq!(unknown.steps, ["warp_32_by_length", "serving_32_t256"]);
    assert!(
        unknown.read <= stated.read && unknown.busiest <= 3.1 * stated.busiest,
        "{unknown:?}, {stated:?}"
    );
}

/// One row sets the time of a call, so a few rows stand for a batch, on as many multiprocessors as they would
/// have there.
fn no_keys_are_slow() {
    let stream = &stream();
    let of_batch = |family, rows, multiprocessors| Call {
        forced: Some((family, multiprocessors)),
        ..Call::plain(rows, 131_072, 2048)
    };
    let general = |call| Call { mode: ServingMode::General, ..call };
    for (call, most, most_on_plateaus) in [
        (of_batch(Family::HeldCluster, 1, 132), 1.5, 1.5),
        (Call::plain(1, 1 << 20, 1024), 1.5, 1.5),
        // A ramp takes a second pass, and so do ties.
        (general(of_batch(Family::ServingCluster(T512), 1, 132)), 1.65, 2.0),
        (of_batch(Family::ServingCluster(T512), 1, 132), 1.6, 2.0),
        (of_batch(Family::ServingCluster(T512), 1, 2), 1.6, 1.6),
        // One block that streams. Some periods mislead its first sample, and it samples again to find a
        // bound among ties.
        (Call { pitch: 32_768, ..of_batch(Family::Serving(T1024), 1, 132) }, 2.0, 1.7),
        (of_batch(Family::Serving(T1024), 1, 1), 2.2, 1.6),
        // It takes a second attempt.
        (of_batch(Family::SampledCluster, 3, 7), 1.7, 1.7),
    ] {
        let (len, mut sum) = (call.pitch, 0.0);
        type Keys<'k> = &'k mut dyn FnMut(usize, f32) -> f32;
        let all: [(&str, Keys<'_>); 13] = [
            ("a running sum", &mut |_, z| {
                sum += z;
                sum
            }),
            ("a period of 64", &mut |i, z| if i % 64 == 37 { z + 10.0 } else { z }),
            ("a period of 520", &mut |i, z| if i % 520 < 8 { z + 10.0 } else { z }),
            ("a period of 1,024", &mut |i, z| if i % 1024 >= 1000 { z + 6.0 } else { z }),
            ("the front of 4,096", &mut |i, z| if i % 4096 < 32 { z + 6.0 } else { z }),
            ("the end of 4,096", &mut |i, z| if i % 4096 >= 4000 { z + 6.0 } else { z }),
            ("a period of 100", &mut |i, z| if i % 100 == 37 { z + 10.0 } else { z }),
            ("a ramp", &mut |i, z| z + 20.0 * i as f32 / len as f32),
            ("a window", &mut |i, z| if (40_000..43_000).contains(&i) { z + 8.0 } else { z }),
            ("one key", &mut |_, _| 1.0),
            ("zeros", &mut |_, z| if z > 3.0 { z - 3.0 } else { 0.0 }),
            ("−∞", &mut |i, z| if i < 1000 { z } else { f32::NEG_INFINITY }),
            ("coarse scores", &mut |_, z| half::bf16::from_f32(z + 40.0).to_f32()),
        ];
        let normal = call.of_normal_keys(stream);
        for (nth, (name, key)) in all.into_iter().enumerate() {
            let (work, most) = (
                call.work(stream, key),
                match nth {
                    0..9 => most,
                    9..12 => most_on_plateaus,
                    _ => 2.0,
                },
            );
            assert!(work.busiest <= most * normal.busiest, "{name}: {work:?}, {normal:?}");
        }
    }
}

/// The best keys are those of one block, whose list cannot hold them.
fn second_attempts() {
    let stream = &stream();
    for (call, lines, reads, most) in [
        (
            Call { forced: Some((Family::HeldCluster, 132)), ..Call::plain(1, 131_072, 2048) },
            SegmentLines::shuffled(131_072, 3, 8, 16),
            3.0..5.1,
            4.0,
        ),
        (
            Call { forced: Some((Family::HeldWorkspace, 132)), ..Call::plain(1, 300_000, 256) },
            SegmentLines::short(300_000, 3, 19, 4),
            1.05..1.1,
            4.0,
        ),
    ] {
        let mut is_high = vec![false; call.pitch];
        (0..lines.keys).step_by(5).for_each(|key| is_high[lines.index(key) as usize] = true);
        let (normal, work) =
            (call.of_normal_keys(stream), call.work(stream, |i, z| if is_high[i] { z + 2.0 } else { z }));
        assert!(
            reads.contains(&(work.read as f64 / normal.read as f64)) && work.busiest <= most * normal.busiest,
            "{work:?}, {normal:?}"
        );
    }
}

fn logits(stream: &Arc<CudaStream>, count: usize) -> CudaSlice<f32> {
    let rng = &mut rng(3);
    let normal = |_| (0..12).map(|_| rng.random::<f32>()).sum::<f32>() - 6.0;
    stream.clone_htod(&Vec::from_iter((0..count).map(normal))).unwrap()
}

/// The router of DeepSeek-V3, for the four tokens of one block.
fn a_router_reads_once() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let (logits, bias) = (logits(stream, 4 * 256), stream.alloc_zeros::<f32>(256).unwrap());
    let (mut experts, mut weights) = (stream.alloc_zeros(32).unwrap(), stream.alloc_zeros(32).unwrap());
    let router = GroupedRouter { experts: 256, groups: 8, best_groups: 4, k: 8 };
    let routing = router.route_logits(&logits, 4, Activation::Sigmoid, &mut experts, &mut weights);
    let work = counted(stream, &logits, || routing.bias(&bias).weight_sum(2.5).run(&env).unwrap());
    assert!(work.read == 4 * 256 * 4 && work.busiest <= 4.0 * 810.0 && work.path[2] == 1, "{work:?}");
}

fn a_draw_without_top_k_sorts_nothing() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let (logits, mut token) = (logits(stream, 151_936), stream.alloc_zeros(1).unwrap());
    let sampling = sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token).top_p(0.95);
    let bytes = sampling.workspace_bytes(&env).unwrap();
    let mut workspace = stream.alloc_zeros::<u8>(bytes).unwrap();
    let work = counted(stream, &logits, || sampling.workspace(&mut workspace).run(&env).unwrap());
    assert!(bytes < 151_936 && work.read < 5 * 4 * 151_936, "{bytes} bytes, {work:?}");
    assert!(work.steps.iter().all(|step| !step.starts_with("sort")), "{work:?}");
}

/// A second attempt of these families is the leader's alone, so no period may put the best keys into few
/// blocks.
fn no_period_is_slow() {
    let stream = &stream();
    for (family, multiprocessors, len, k) in
        [(Family::DelegatesWorkspace, 8, 1 << 20, 1024), (Family::HeldWorkspace, 132, 300_000, 256)]
    {
        let call = Call { forced: Some((family, multiprocessors)), ..Call::plain(1, len, k) };
        let normal = call.of_normal_keys(stream);
        // Multiples of the keys that all blocks take in one turn and in one load, and their neighbours.
        let blocks = if family == Family::HeldWorkspace { 19 * 8 } else { 8 * 32 };
        for period in [64, blocks, 4 * blocks, 8 * blocks + 1, 64 * blocks, 64 * blocks + 8, 64 * blocks + 32]
        {
            let work = call.work(stream, |i, z| if i % period < 1 + period / 1000 { z + 10.0 } else { z });
            assert!(work.busiest <= 2.0 * normal.busiest, "{period}: {work:?}, {normal:?}");
        }
    }
}
