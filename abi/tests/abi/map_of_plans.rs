//! Compares the planner's choices with `plans.txt`, so that any change in a choice shows up as a diff. To
//! update the file, run `BLESS=1 cargo test --package cluster-topk-abi map_of_plans`. The test also checks
//! the shared memory layout of each launch of the serving kernel.

use crate::inputs::{planner_for, ragged};
use crate::serving_memory;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{
    AuxiliaryLaunches, CallFlags, LaunchStyle, Planner, Problem, ProblemSize, SelectionLaunch,
};
use cluster_topk_abi::selector::BackendOverride;
use std::fmt::Write;

/// The values of each dimension. The test plans their combinations.
struct SizeGrid {
    segments: &'static [u64],
    lengths: &'static [u64],
    ks: &'static [u64],
}

const FINE_GRID: SizeGrid = SizeGrid {
    segments: &[1, 4, 16, 32, 64, 128, 256, 1024, 65_536],
    lengths: &[
        16,
        128,
        256,
        1024,
        4096,
        8192,
        16_384,
        32_768,
        131_072,
        262_144,
        1 << 19,
        1 << 20,
        1 << 22,
        1 << 24,
    ],
    ks: &[8, 64, 1024, 2048, 4096, 8192, 65_536],
};
const COARSE_GRID: SizeGrid = SizeGrid {
    segments: &[1, 32, 512, 65_536],
    lengths: &[256, 4096, 16_384, 131_072, 1 << 20, 1 << 24],
    ks: &[8, 2048, 8192],
};

/// Additional calls with 32-bit keys on an H200, as `(segments, length, k)`. They are typical of prefill or
/// of sampling, or have two families with similar times.
const EXTRA_CALLS: [(u64, u64, u64); 16] = [
    (8192, 2048, 512),
    (8192, 8192, 2048),
    (2048, 16_384, 2048),
    (4096, 32_768, 2048),
    (28_000, 800, 170),
    (1, 151_936, 20),
    (32, 50_257, 50),
    (256, 151_936, 50),
    (512, 131_072, 16_384),
    (2, 1 << 23, 1 << 22),
    (500_000, 4, 2),
    (500_000, 64, 32),
    (500_000, 256, 128),
    (8, 300, 200),
    (10_000, 512, 256),
    (10_000, 16_384, 8192),
];

/// Plans `problem`, checks the launch, and returns its description for `plans.txt`. The header of that file
/// explains the format.
fn describe_choice(planner: &Planner, problem: &Problem) -> String {
    let choice = planner.choose(problem, BackendOverride::Automatic, u64::MAX).unwrap();
    serving_memory::check(&choice.launch, problem);
    let SelectionLaunch { kernel, shape, .. } = choice.launch;
    let max_width = planner.capability.limits().unwrap().max_cluster_width;
    assert!(shape.cluster_width <= max_width);
    let sort = choice.sort.map_or(String::new(), |sort| format!("+{}", sort.kernel.entry));
    let warps = choice.short_row_launch.map_or(String::new(), |warps| format!("{}+", warps.kernel.entry));
    let divided = if choice.variant.style == LaunchStyle::Divided { " divided" } else { "" };
    let partition = if choice.variant.style == LaunchStyle::Partition { " partition" } else { "" };
    let around = if choice.variant.uses_auxiliary_launches { " around" } else { "" };
    let (entry, workspace) = (kernel.entry, choice.select_and_sort_workspace_bytes());
    format!(
        "{warps}{entry}{sort} {}x{}/{} {} {workspace}{divided}{partition}{around}",
        shape.blocks, shape.threads, shape.cluster_width, shape.shared_bytes
    )
}

/// A variation of a call with unsorted integer keys and no options.
struct CallKind {
    name: &'static str,
    problem: Problem,
    /// A similar call that usually gets the same launch. If it does, this kind gets no line in `plans.txt`.
    baseline: Problem,
}

/// Returns the other kinds of call that have the size and key width of `plain`.
fn call_kinds(plain: Problem) -> [CallKind; 11] {
    use CallFlags as F;
    let Problem { key_width, num_segments, max_segment_size, max_k, .. } = plain;
    let with = |flags| Problem::new(key_width, ProblemSize { num_segments, max_segment_size, max_k }, flags);
    let (floats, options) = (F::PLAIN_FLOAT_ROWS, F::PLAIN_FLOAT_ROWS | F::MAPS_INDICES);
    let kind = |name, problem, baseline| CallKind { name, problem, baseline };
    [
        kind("floats", with(floats), plain),
        kind("sorted", with(F::SORTED), plain),
        kind("sorted floats", with(floats | F::SORTED), with(F::SORTED)),
        kind("lengths", with(floats | F::LENGTHS_ON_DEVICE), plain),
        kind("sorted lengths", with(floats | F::LENGTHS_ON_DEVICE | F::SORTED), with(F::SORTED)),
        kind("options", with(options), plain),
        kind("options lengths", with(options | F::LENGTHS_ON_DEVICE), with(floats | F::LENGTHS_ON_DEVICE)),
        kind("ragged", ragged(with(F::LENGTHS_ON_DEVICE)), plain),
        kind("mask", with(F::MASK), with(options)),
        kind("magnitudes", with(F::BY_MAGNITUDE), with(options)),
        kind("ascending", with(floats | F::BY_INDEX), with(options)),
    ]
}

/// Appends a line for `plain` to `map`, and one for each kind of call whose launch differs from its
/// baseline's.
fn add_lines(map: &mut String, arch: u8, planner: &Planner, plain: Problem) {
    let Problem { key_width, num_segments, max_segment_size, max_k, .. } = plain;
    let shape = format!("sm_{arch} {} {num_segments}x{max_segment_size} {max_k}", key_width.bits());
    let description = describe_choice(planner, &plain);
    writeln!(map, "{shape}: {description}").unwrap();
    let mut described = vec![(plain, description)];
    for CallKind { name, problem, baseline } in call_kinds(plain) {
        let description = describe_choice(planner, &problem);
        if !described.contains(&(baseline, description.clone())) {
            writeln!(map, "{shape} {name}: {description}").unwrap();
        }
        described.push((problem, description));
    }
}

#[test]
fn map_of_plans() {
    let mut map = String::from(
        "# architecture, bits of a key, segments x length, k: kernels, blocks x threads / blocks of a cluster, shared memory, workspace\n\
         # Further lines where it differs: for floats, for sorted output, for both, for floats with lengths on the device,\n\
         # with options or with both, or for ragged segments of this mean length. Where they differ from the line for options:\n\
         # with a mask, by magnitudes, or in ascending order. `around` means that other launches serve the options.\n",
    );
    for (arch, sm_count) in [(80, 108), (86, 84), (90, 132), (120, 170)] {
        let planner = planner_for(ComputeCapability::new(arch / 10, arch % 10), sm_count);
        for key_width in KeyWidth::ALL {
            let SizeGrid { segments, lengths, ks } = match (arch, key_width) {
                (90, KeyWidth::W16 | KeyWidth::W32) => FINE_GRID,
                (90, _) | (_, KeyWidth::W32) => COARSE_GRID,
                _ => continue,
            };
            let shapes = segments
                .iter()
                .flat_map(|&s| lengths.iter().flat_map(move |&n| ks.iter().map(move |&k| (s, n, k))));
            for (count, length, k) in shapes.filter(|&(s, n, k)| k < n && s * n <= 1 << 32) {
                add_lines(&mut map, arch, &planner, Problem::for_plain_rows(key_width, count, length, k));
            }
        }
    }
    for (count, length, k) in EXTRA_CALLS {
        add_lines(&mut map, 90, &Planner::H200, Problem::for_plain_rows(KeyWidth::W32, count, length, k));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/plans.txt");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(path, &map).unwrap();
    }
    let pinned = std::fs::read_to_string(path).unwrap();
    assert_eq!(map.lines().zip(pinned.lines()).find(|(now, pinned)| now != pinned), None);
    assert_eq!(map.len(), pinned.len());
}

/// Pruning half of a large tensor by magnitude must not need a workspace as large as the tensor.
#[test]
fn half_of_a_long_row_is_selected_by_magnitude_without_a_copy() {
    let size = ProblemSize { num_segments: 1, max_segment_size: 20_000_000, max_k: 10_000_000 };
    let problem = Problem::new(KeyWidth::W32, size, CallFlags::FLOAT_KEYS | CallFlags::BY_MAGNITUDE);
    let choice = Planner::H200.choose(&problem, BackendOverride::Automatic, u64::MAX).unwrap();
    assert_eq!(choice.problem.auxiliary_launches, AuxiliaryLaunches::None, "{choice:?}");
    assert!(choice.total_workspace_bytes() < 4 * size.max_segment_size, "{choice:?}");
}
