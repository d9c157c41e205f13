//! `plans.txt` shows what the planner chooses, so that any change of it shows as a diff. `BLESS=1 cargo test
//! --test map_of_plans` writes the file. The test also checks the shared memory of each serving plan.

mod serving_memory;

use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{Demand, DeviceLimits, Form, Launch, Planner};
use cluster_topk_abi::selector::BackendOverride;
use std::fmt::Write;

/// Segments, lengths and k.
type Shapes = [&'static [u64]; 3];

const MANY: Shapes = [
    &[1, 4, 16, 32, 64, 128, 256, 1024, 65_536],
    &[16, 128, 256, 1024, 4096, 8192, 16_384, 32_768, 131_072, 262_144, 1 << 19, 1 << 20, 1 << 22, 1 << 24],
    &[8, 64, 1024, 2048, 8192, 65_536],
];
const FEW: Shapes =
    [&[1, 32, 512, 65_536], &[256, 4096, 16_384, 131_072, 1 << 20, 1 << 24], &[8, 2048, 8192]];

/// The kernels, and of the one that selects its blocks, threads, blocks of a cluster and shared memory; then
/// the workspace.
fn launch(planner: &Planner, demand: &Demand) -> String {
    let choice = planner.choose(demand, BackendOverride::Automatic, u64::MAX).unwrap();
    serving_memory::check(&choice.launch, demand);
    if choice.launch.serving.is_some() && demand.has_options && !demand.sorts {
        // The map has no lines for the ascending form.
        let ascending = Demand { by_index: true, ..*demand };
        let choice = planner.choose(&ascending, BackendOverride::Automatic, u64::MAX).unwrap();
        serving_memory::check(&choice.launch, &ascending);
    }
    let Launch { kernel, shape, .. } = choice.launch;
    let widest = planner.capability.limits().unwrap().max_cluster_width;
    assert!(shape.cluster_width <= widest);
    let sort = choice.sort.map_or(String::new(), |sort| format!("+{}", sort.kernel.entry));
    let warps = choice.warps.map_or(String::new(), |warps| format!("{}+", warps.kernel.entry));
    let divided = if choice.variant.form == Form::Divided { " divided" } else { "" };
    let (entry, workspace) = (kernel.entry, choice.workspace_bytes());
    format!(
        "{warps}{entry}{sort} {}x{}/{} {} {workspace}{divided}",
        shape.blocks, shape.threads, shape.cluster_width, shape.shared_bytes
    )
}

#[test]
fn map_of_plans() {
    let mut map = String::from(
        "# architecture, bits of a key, segments x length, k: kernels, blocks x threads / blocks of a cluster, shared memory, workspace\n\
         # Further lines where it differs: for floats, for sorted output, for both, for floats with lengths on the device,\n\
         # with options or with both, or for ragged segments of this mean length.\n",
    );
    for (arch, multiprocessors) in [(80, 108), (86, 84), (90, 132), (120, 170)] {
        let capability = ComputeCapability::new(arch / 10, arch % 10);
        // As the host finds them.
        let table = capability.limits().unwrap();
        let limits = DeviceLimits {
            multiprocessors,
            smem_per_block_optin_bytes: table.smem_per_block_optin_bytes,
            max_cluster_width: table.max_cluster_width,
            ..DeviceLimits::H200
        };
        let planner = Planner { capability, limits, ..Planner::H200 };
        for key_width in KeyWidth::ALL {
            let [segments, lengths, ks] = match (arch, key_width) {
                (90, KeyWidth::W16 | KeyWidth::W32) => MANY,
                (90, _) | (_, KeyWidth::W32) => FEW,
                _ => continue,
            };
            let shapes = segments
                .iter()
                .flat_map(|&s| lengths.iter().flat_map(move |&n| ks.iter().map(move |&k| (s, n, k))));
            for (num_segments, max_segment_size, max_k) in
                shapes.filter(|&(s, n, k)| k < n && s * n <= 1 << 32)
            {
                let rows = Demand::rows(key_width, num_segments, max_segment_size, max_k);
                let with = |sorts: bool, is_known: bool, has_options: bool| {
                    let has_fast_rows = has_options || !is_known;
                    let demand = Demand {
                        sorts,
                        is_known,
                        lengths_vary: !is_known,
                        has_options,
                        has_fast_rows,
                        has_prefill_rows: has_fast_rows && !sorts,
                        ..rows
                    };
                    launch(&planner, &demand)
                };
                let of = |sorts, is_known| with(sorts, is_known, false);
                let [plain, sorted] = [false, true].map(|sorts| of(sorts, true));
                let shape =
                    format!("sm_{arch} {} {num_segments}x{max_segment_size} {max_k}", key_width.bits());
                writeln!(map, "{shape}: {plain}").unwrap();
                let ragged = Demand {
                    is_known: false,
                    lengths_vary: true,
                    mean_length: Some(max_segment_size),
                    ..Demand::rows(
                        key_width,
                        num_segments,
                        (num_segments * max_segment_size).min(1 << 30),
                        max_k,
                    )
                };
                let others = [
                    (
                        "floats",
                        launch(&planner, &Demand { has_fast_rows: true, has_prefill_rows: true, ..rows }),
                        &plain,
                    ),
                    ("sorted", sorted.clone(), &plain),
                    (
                        "sorted floats",
                        launch(&planner, &Demand { has_fast_rows: true, sorts: true, ..rows }),
                        &sorted,
                    ),
                    ("lengths", of(false, false), &plain),
                    ("sorted lengths", of(true, false), &sorted),
                    ("options", with(false, true, true), &plain),
                    ("options lengths", with(false, false, true), &of(false, false)),
                    ("ragged", launch(&planner, &ragged), &plain),
                ];
                for (name, launch, _) in others.iter().filter(|(_, launch, usual)| launch != *usual) {
                    writeln!(map, "{shape} {name}: {launch}").unwrap();
                }
            }
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/plans.txt");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(path, &map).unwrap();
    }
    let pinned = std::fs::read_to_string(path).unwrap();
    assert_eq!(map.lines().zip(pinned.lines()).find(|(now, pinned)| now != pinned), None);
    assert_eq!(map.len(), pinned.len());
}
