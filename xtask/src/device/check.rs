//! `device check`.

use super::build;
use super::cuda_tools::CudaTools;
use super::manifest::Module;
use super::prebuilt;
use super::ptx::Ptx;
use super::ptxas::{Usage, assemble};
use super::sites::{self, Sites};
use super::target::TARGETS;
use crate::process;
use crate::workspace;
use anyhow::{Context, Result, bail};
use rayon::prelude::*;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// Sites by kernel, by target.
type Expected = BTreeMap<String, BTreeMap<String, Sites>>;

fn expected_path() -> PathBuf {
    workspace::root().join("device/expected-barriers.toml")
}

/// Where machine code goes: apart from the modules, it is for the check alone.
fn cubin_path(module: &Module, arch: &str) -> Result<PathBuf> {
    let directory = workspace::device_dir().join("cubin");
    fs::create_dir_all(&directory)?;
    Ok(directory.join(format!("{}.{arch}.cubin", module.name)))
}

/// Assembles everything and prints a table; fails with all faults found.
pub(crate) fn check(bless: bool, all: bool) -> Result<()> {
    let manifest = build::compile_all(false, &[])?;
    let tools = CudaTools::fetch()?;
    let mut faults: Vec<String> = prebuilt::fault(&manifest)?.into_iter().collect();
    faults.extend(text_faults("the example", &build::example()?));
    let mut found = Expected::new();
    println!(
        "{:<28} {:>7} {:>5} {:>6} {:>6} {:>6} {:>6} {:>6}",
        "kernel", "arch", "regs", "shared", "stack", "spills", "block", "clus"
    );
    let mut assemblies = Vec::new();
    for module in &manifest.modules {
        let target = TARGETS.iter().find(|target| target.name == module.target);
        let target = target.with_context(|| format!("the manifest names a target {}", module.target))?;
        let text = fs::read_to_string(module.path())?;
        faults.extend(text_faults(&module.name, &text));
        let ptx = Ptx::parse(&text)?;
        for entry in &module.entries {
            // With the functions that it calls, if any were not inlined.
            let alone = ptx.module(&[(entry, String::new())])?;
            found.entry(target.name.to_owned()).or_default().insert(entry.clone(), sites::count(&alone));
        }
        let arches = target
            .assembled_for
            .iter()
            .filter(|&&arch| all || arch == "sm_90" || module.name.contains("32") && !target.options);
        assemblies.extend(arches.map(|arch| (module, *arch, text.contains("cp.async.bulk.shared"))));
    }
    let assembled: Vec<_> = assemblies
        .par_iter()
        .map(|&(module, arch, has_copies)| {
            let cubin = cubin_path(module, arch)?;
            let kernels = assemble(&tools, &module.path(), arch, &cubin)?;
            // To disassemble takes as long as to assemble.
            Ok((kernels, if has_copies { copy_sites(&tools, &cubin)? } else { BTreeMap::new() }))
        })
        .collect::<Result<_>>()?;
    for ((module, arch, _), (kernels, copy_sites)) in assemblies.into_iter().zip(assembled) {
        for (name, usage) in kernels {
            faults.extend(usage_faults(&name, arch, usage));
            let of_ptx = found.get(&module.target).and_then(|k| k.get(&name));
            let (block, cluster) = of_ptx.map(sites::barriers).unwrap_or_default();
            let assembled = copy_sites.get(&name).copied().unwrap_or_default();
            let copies = of_ptx.and_then(|sites| sites.get(sites::COPY)).copied().unwrap_or(0);
            if assembled != copies {
                faults.push(format!(
                    "{name} ({arch}): bulk copies start at {assembled} sites of the machine code, {copies} of the PTX"
                ));
            }
            println!(
                "{name:<28} {arch:>7} {:>5} {:>6} {:>6} {:>6} {block:>6} {cluster:>6}",
                usage.registers,
                usage.shared,
                usage.stack,
                usage.spill_stores + usage.spill_loads,
            );
        }
    }
    if bless {
        fs::write(expected_path(), HEADER.to_owned() + &toml::to_string(&found)?)?;
        println!("wrote {}", expected_path().display());
    } else {
        faults.extend(changes(&read_expected()?, &found));
    }
    if !faults.is_empty() {
        bail!("{} faults in device code:\n  {}", faults.len(), faults.join("\n  "));
    }
    Ok(())
}

const HEADER: &str = "# Synchronisation sites in each kernel's PTX, by target. Written by `cargo xtask device check --bless`;\n\
                      # a change here is to be explained by one in the kernel's source.\n\n";

fn read_expected() -> Result<Expected> {
    let text = fs::read_to_string(expected_path()).with_context(|| {
        format!("no {}: `cargo xtask device check --bless` writes it", expected_path().display())
    })?;
    Ok(toml::from_str(&text)?)
}

/// Faults that show in the PTX: local memory, and what panics leave. Of each kind the first line, and how many.
fn text_faults(place: &str, text: &str) -> Vec<String> {
    let mut faults: BTreeMap<&str, (String, u32)> = BTreeMap::new();
    for (number, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default().trim();
        let kind = if code.contains(".local") || code.contains("__local_depot") {
            "local memory"
        } else if code.contains("panic") {
            "a panic path"
        } else if code.trim_end_matches(';').ends_with("trap") {
            "a trap"
        } else {
            continue;
        };
        faults.entry(kind).or_insert_with(|| (format!("line {}: {code}", number + 1), 0)).1 += 1;
    }
    faults
        .into_iter()
        .map(|(kind, (first, lines))| format!("{place}: {kind} in {lines} lines, first {first}"))
        .collect()
}

/// Kernels that may spill: the start of their names and of the architecture's, and the most bytes of such loads and stores together.
///
/// The cluster kernels spill outside the loops over keys: in the machine code every backward branch over a spill spans more than a thousand
/// instructions. On sm_120 the loops of the cutoff among ties spill, too, which run once or twice a segment. The streaming kernels on sm_120 have
/// spills in the loops of the scatter, and of passes whose candidates overflow the buffer. The kernels for large k have one load at most in the loop
/// of the scatter (four on sm_120), and up to nine in those of passes (29 on sm_120, 16 for keys of 64 bits); they were slower with what would have
/// removed them. The wide kernel for keys of 64 bits, the pipelined kernels, and on some architectures kernels for short segments, spill a few values
/// once or twice a segment: their loops over keys are unrolled. The grid and batch kernels, which have 64 registers a thread, spill outside of the
/// loops over keys, but for those that go over all keys again when a sample was misleading. So do the filter kernels: up to 14 times a warp for a
/// segment, with keys of 8 bits up to 104 times in 2,400 instructions. The kernels that sort by groups spill about 60 times a
/// warp for a segment with keys of 64 bits on sm_90, and 130 times on sm_120. The kernels with options spill where they rewrite keys, too.
/// Look again before raising a limit.
const COLD_SPILLS: &[(&str, &str, u32)] = &[
    ("radix_resident_", "sm_", 128),
    ("radix_resident_64", "sm_120", 192),
    ("radix_ring_", "sm_", 128),
    ("radix_ring_", "sm_120", 720),
    ("radix_large_k_", "sm_", 410),
    ("radix_large_k_64", "sm_", 460),
    ("radix_large_k_", "sm_120", 960),
    ("block_pipelined_", "sm_", 320),
    ("block_pipelined_", "sm_120", 760),
    ("block_", "sm_90", 50),
    ("block_", "sm_120", 8),
    ("warp_", "sm_80", 120),
    ("warp_", "sm_120", 100),
    ("sampled_cooperative_", "sm_", 1000),
    ("delegates_workspace_", "sm_", 1000),
    ("held_workspace_", "sm_", 1000),
    ("sampled_block_", "sm_", 880),
    ("sampled_block_8", "sm_80", 990),
    ("sampled_cluster_", "sm_", 500),
    ("sampled_cluster_8", "sm_", 1000),
    ("sort_grid_", "sm_", 640),
    ("sort_grid_64", "sm_120", 1200),
    ("held_cluster_8", "sm_", 200),
    ("held_cluster_8", "sm_120", 300),
    ("held_cluster_16", "sm_", 64),
    ("held_cluster_32x64", "sm_", 48),
    ("warp_32x32", "sm_", 16),
    ("sampled_cluster_64", "sm_", 560),
    ("warp_options_", "sm_", 200),
    ("delegates_workspace_options_", "sm_", 1100),
    ("sampled_cooperative_options_", "sm_", 2800),
];

/// Faults that ptxas reports.
fn usage_faults(name: &str, arch: &str, usage: Usage) -> Vec<String> {
    let mut faults = Vec::new();
    let is_known = COLD_SPILLS.iter().any(|&(family, of, bytes)| {
        name.starts_with(family) && arch.starts_with(of) && usage.spill_stores + usage.spill_loads <= bytes
    });
    if is_known {
        return faults;
    }
    if usage.spill_stores + usage.spill_loads > 0 {
        faults.push(format!("{name} ({arch}): spills {} + {} bytes", usage.spill_stores, usage.spill_loads));
    }
    if usage.stack > 0 {
        faults.push(format!("{name} ({arch}): a stack frame of {} bytes", usage.stack));
    }
    faults
}

/// What differs between the sites expected and those found.
fn changes(expected: &Expected, found: &Expected) -> Vec<String> {
    let flat = |all: &Expected| -> BTreeMap<(String, String), Sites> {
        let kernels = all.iter().flat_map(|(target, kernels)| kernels.iter().map(move |k| (target, k)));
        kernels.map(|(target, (name, sites))| ((target.clone(), name.clone()), sites.clone())).collect()
    };
    let (expected, found) = (flat(expected), flat(found));
    let mut keys: Vec<_> = expected.keys().chain(found.keys()).collect();
    keys.sort();
    keys.dedup();
    let differ = keys.into_iter().filter(|key| expected.get(key) != found.get(key));
    differ
        .map(|key| {
            let show = |sites: Option<&Sites>| {
                sites.map_or("no such kernel".to_owned(), |sites| format!("{sites:?}"))
            };
            format!(
                "{} ({}): sites {}, expected {}",
                key.1,
                key.0,
                show(found.get(key)),
                show(expected.get(key))
            )
        })
        .collect()
}

/// How many instructions of each kernel start a bulk copy to shared memory.
fn copy_sites(tools: &CudaTools, cubin: &std::path::Path) -> Result<BTreeMap<String, u32>> {
    let listing = process::stdout(tools.nvdisasm().args(["--print-code"]).arg(cubin))?;
    let mut counts = BTreeMap::new();
    let mut current = String::new();
    for line in listing.lines() {
        if let Some(name) = section(line) {
            current = name.to_owned();
        } else if line.contains(" UBLKCP") {
            *counts.entry(current.clone()).or_default() += 1;
        }
    }
    Ok(counts)
}

/// The kernel whose code a line starts.
pub(super) fn section(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix(".section")?.trim_start().strip_prefix(".text.")?.split(',').next()
}

#[cfg(test)]
mod tests {
    use super::{Expected, changes, text_faults};

    #[test]
    fn local_memory_panics_and_traps_are_faults() {
        let faults = |text| text_faults("m", text).len();
        assert_eq!(faults("\tld.shared.u32 %r1, [%r2];\n\tret; // panic, trap\n"), 0);
        assert_eq!(faults("\t.local .align 4 .b8 __local_depot0[32];\n\tst.local.b32 [%rd1], 3;\n"), 1);
        assert_eq!(faults("\tcall.uni _RNvNtC4core9panicking18panic_bounds_check, (param0);\n\ttrap;\n"), 2);
        assert_eq!(faults("@%p1 trap;\n"), 1);
    }

    #[test]
    fn a_changed_new_or_lost_kernel_is_a_fault() {
        let parse = |text: &str| -> Expected { toml::from_str(text).unwrap() };
        let expected = parse("[sm_90.a]\n\"bar.sync\" = 4\n[sm_90.b]\n\"bar.sync\" = 1\n");
        assert_eq!(changes(&expected, &expected).len(), 0);
        let found = parse("[sm_90.a]\n\"bar.sync\" = 5\n[sm_90.c]\n");
        assert_eq!(changes(&expected, &found).len(), 3);
    }
}
