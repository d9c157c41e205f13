//! Tests lengths, starts, ends and row maps that do not fit in 32 bits, on the fast path and in the prefill
//! kernel. The low 32 bits of each value look valid, so a kernel that truncates the value gives a wrong
//! result.

use super::device::Device;
use super::harness::Tests;
use super::kernels::{divided, forcing};
use cluster_topk::prelude::*;
use cluster_topk::{Gpu, PageTable};
use cluster_topk_abi::plan::ServingBlockSize::{T256, T512};
use cluster_topk_abi::plan::{Family, PrefillBlockSize};

const FAR: i64 = 1 << 32;
const K: usize = 5;
const PAGE: usize = 64;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::numbers_beyond_32_bits", |device| {
        for (gpu, kernel) in launches(device) {
            for pitch in [640, 19_200] {
                lengths(&gpu, kernel, pitch);
                ends(&gpu, kernel, pitch);
            }
        }
    });
}

/// Those that the GPU has, each with how the name of its kernel begins.
fn launches(device: &Device) -> Vec<(Gpu, &'static str)> {
    let gpu = device.runner.gpu().clone().with_max_multiprocessors(4).unwrap();
    // Only the longer rows can be divided.
    let dividing = gpu.clone().with_variant(divided(Family::Serving(T512)));
    let all = [
        (&gpu, Family::Serving(T256), "serving_ascending"),
        (&dividing, Family::Serving(T512), "serving"),
        (&gpu, Family::ServingCluster(T256), "serving_cluster"),
        (&gpu, Family::Prefill(PrefillBlockSize::T64), "prefill"),
    ];
    all.into_iter().filter_map(|(gpu, family, kernel)| Some((forcing(gpu, family)?, kernel))).collect()
}

fn lengths(gpu: &Gpu, kernel: &str, pitch: usize) {
    let lengths = [FAR + 100, 100 - FAR, 100, i64::MIN, i64::MAX];
    check(gpu, kernel, pitch, (None, lengths), [pitch, 0, 100, 0, pitch]);
}

fn ends(gpu: &Gpu, kernel: &str, pitch: usize) {
    let starts = [7, FAR + 7, 7 - FAR, FAR, 7];
    let ends = [FAR + 100, FAR + 100, 100, 100, 100 - FAR];
    check(gpu, kernel, pitch, (Some(starts), ends), [pitch, 0, 100, 0, 0]);
}

/// Selects from five rows of ascending keys, which are `expected` to have so many. The best are then the
/// last.
fn check(
    gpu: &Gpu,
    kernel: &str,
    pitch: usize,
    (starts, sizes): (Option<[i64; 5]>, [i64; 5]),
    expected: [usize; 5],
) {
    let stream = gpu.stream();
    let pages = pitch / PAGE;
    let entry = |row: usize, page: usize| (row as i64 - 1) * FAR + page as i64;
    let (row_map, mapped_rows) = ([FAR + 1, 0, 1 - FAR, 0, 1], [2, 0, 0, 0, 1]);
    let keys = stream.clone_htod(&Vec::from_iter((0..5 * pitch).map(|at| at as f32))).unwrap();
    let entries = Vec::from_iter((0..3 * pages).map(|at| entry(at / pages, at % pages)));
    let [entries, row_map, sizes, device_starts] =
        [&entries[..], &row_map, &sizes, &starts.unwrap_or_default()]
            .map(|all| stream.clone_htod(all).unwrap());
    let [mut indices, mut raw] = [(); 2].map(|()| stream.alloc_zeros::<i64>(5 * K).unwrap());
    let mut workspace = stream.alloc_zeros::<u8>(1 << 20).unwrap();
    let env = Env::gpu(gpu.clone()).require((GpuToGpu, PreferSmallerIndex, SortedByIndex));

    let rows = Segments::rows(&keys, 5, DeferredSequence::new(&sizes).bounds(0..=pitch));
    let rows = if starts.is_some() { rows.starts(&device_starts).ends(&sizes) } else { rows };
    let request =
        max_indices(rows, K, &mut indices).raw_indices(&mut raw).fill_with(-1).workspace(&mut workspace);
    // A row map takes the rows off the path with the fewest instructions, so lengths are tested without one.
    let table = PageTable::rows(&entries, pages).row_map(&row_map);
    let request = if starts.is_some() { request.paged(table, PAGE) } else { request };
    let plan = request.plan(&env).unwrap().to_string();
    assert!(plan.contains(&format!("kernel {kernel}")), "{plan}");
    request.run(&env).unwrap();

    let [indices, raw] = [indices, raw].map(|out| stream.clone_dtoh(&out).unwrap());
    for (row, len) in expected.into_iter().enumerate() {
        let translated = |index: usize| match starts {
            Some(_) => entry(mapped_rows[row], index / PAGE) * PAGE as i64 + (index % PAGE) as i64,
            None => index as i64,
        };
        let best = (0..K).map(|nth| (len + nth).checked_sub(K).filter(|_| len > 0));
        let wanted = best.map(|index| index.map_or([-1; 2], |index| [translated(index), index as i64]));
        let found = (row * K..(row + 1) * K).map(|at| [indices[at], raw[at]]);
        assert_eq!(Vec::from_iter(found), Vec::from_iter(wanted), "row {row} of {plan}");
    }
}
