//! `plans.txt` shows what the planner chooses, so that any change of it shows as a diff. `BLESS=1 cargo test
//! --package cluster-topk-abi map_of_plans` writes the file. The test also checks the shared memory of each
//! serving plan.

use crate::inputs::{planner_of, ragged};
use crate::serving_memory;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CallFlags, LaunchStyle, Planner, Problem, SelectionLaunch};
use cluster_topk_abi::selector::BackendOverride;
use std::fmt::Write;

/// Segments, lengths and k.
type Shapes = [&'static [u64]; 3];

const MANY: Shapes = [
    &[1, 4, 16, 32, 64, 128, 256, 1024, 65_536],
    &[16, 128, 256, 1024, 4096, 8192, 16_384, 32_768, 131_072, 262_144, 1 << 19, 1 << 20, 1 << 22, 1 << 24],
    &[8, 64, 1024, 2048, 4096, 8192, 65_536],
];
const FEW: Shapes =
    [&[1, 32, 512, 65_536], &[256, 4096, 16_384, 131_072, 1 << 20, 1 << 24], &[8, 2048, 8192]];

/// Further calls on an H200 with keys of 32 bits: prefills, samplers, and rows where two families are close.
const FURTHER: [(u64, u64, u64); 16] = [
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

/// The kernels, and of the one that selects its blocks, threads, blocks of a cluster and shared memory; then
/// the workspace.
fn launch(planner: &Planner, demand: &Problem) -> String {
    let choice = planner.choose(demand, BackendOverride::Automatic, u64::MAX).unwrap();
    serving_memory::check(&choice.launch, demand);
    let SelectionLaunch { kernel, shape, .. } = choice.launch;
    let widest = planner.capability.limits().unwrap().max_cluster_width;
    assert!(shape.cluster_width <= widest);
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

/// The calls of a shape beside its plain `rows`: a name, the call, and the one that it mostly agrees with.
fn kinds_of_call(rows: Problem) -> [(&'static str, Problem, Problem); 11] {
    use CallFlags as F;
    let Problem { key_width, num_segments, max_segment_size, max_k, .. } = rows;
    let of = |flags| Problem::new(key_width, [num_segments, max_segment_size, max_k], flags);
    let (floats, options) = (F::PLAIN_FLOAT_ROWS, F::PLAIN_FLOAT_ROWS | F::MAPS_INDICES);
    [
        ("floats", of(floats), rows),
        ("sorted", of(F::SORTED), rows),
        ("sorted floats", of(floats | F::SORTED), of(F::SORTED)),
        ("lengths", of(floats | F::LENGTHS_ON_DEVICE), rows),
        ("sorted lengths", of(floats | F::LENGTHS_ON_DEVICE | F::SORTED), of(F::SORTED)),
        ("options", of(options), rows),
        ("options lengths", of(options | F::LENGTHS_ON_DEVICE), of(floats | F::LENGTHS_ON_DEVICE)),
        ("ragged", ragged(of(F::LENGTHS_ON_DEVICE)), rows),
        ("mask", of(F::MASK), of(options)),
        ("magnitudes", of(F::BY_MAGNITUDE), of(options)),
        ("ascending", of(floats | F::BY_INDEX), of(options)),
    ]
}

fn add_lines(map: &mut String, arch: u8, planner: &Planner, rows: Problem) {
    let Problem { key_width, num_segments, max_segment_size, max_k, .. } = rows;
    let shape = format!("sm_{arch} {} {num_segments}x{max_segment_size} {max_k}", key_width.bits());
    let mut launches = vec![(rows, launch(planner, &rows))];
    writeln!(map, "{shape}: {}", launches[0].1).unwrap();
    for (name, demand, usual) in kinds_of_call(rows) {
        let own = launch(planner, &demand);
        if !launches.contains(&(usual, own.clone())) {
            writeln!(map, "{shape} {name}: {own}").unwrap();
        }
        launches.push((demand, own));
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
    for (arch, multiprocessors) in [(80, 108), (86, 84), (90, 132), (120, 170)] {
        let planner = planner_of(ComputeCapability::new(arch / 10, arch % 10), multiprocessors);
        for key_width in KeyWidth::ALL {
            let [segments, lengths, ks] = match (arch, key_width) {
                (90, KeyWidth::W16 | KeyWidth::W32) => MANY,
                (90, _) | (_, KeyWidth::W32) => FEW,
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
    for (count, length, k) in FURTHER {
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
