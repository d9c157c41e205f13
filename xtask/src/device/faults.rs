//! What a kernel must not have: local memory, panics, instructions that ptxas gets wrong, spills beyond the
//! known ones, and harmful abandoned barriers.

use super::convergence::Verdict;
use super::ptxas::Usage;
use super::record::Assembly;
use std::collections::BTreeMap;

/// Faults that show in the PTX: local memory, what panics leave, and what some ptxas gets wrong, which the
/// emulator cannot see. Of each kind the first line, and how many.
pub(super) fn text_faults(place: &str, text: &str) -> Vec<String> {
    let mut faults: BTreeMap<&str, (String, u32)> = BTreeMap::new();
    for (number, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default().trim();
        let kind = if code.contains(".local") || code.contains("__local_depot") {
            "local memory"
        } else if code.contains("panic") {
            "a panic path"
        } else if code.trim_end_matches(';').ends_with("trap") {
            "a trap"
        } else if code.contains("%clusterid") {
            "`%clusterid`, which ptxas computes wrongly from 2^24 blocks on,"
        } else if has_instruction(code, "min", "s32") || has_instruction(code, "max", "s32") {
            "a signed `min` or `max` of 32 bits, in front of which ptxas 12.9 to 13.0 can lose a `neg.s32`,"
        } else if has_instruction(code, "add", "s16x2") {
            "`add.s16x2`, of which ptxas 12.9 can lose a constant,"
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

/// Whether a line of PTX has that operation for that type, with any further modifiers.
fn has_instruction(code: &str, operation: &str, of_type: &str) -> bool {
    // A line of `asm!` may have several instructions.
    code.split([' ', '\t', ';', '{']).any(|word| {
        let mut parts = word.split('.');
        parts.next() == Some(operation) && parts.any(|part| part == of_type)
    })
}

/// Kernels that may spill: the start of their names and of the architecture's, and the most bytes of such
/// loads and stores together.
///
/// The cluster kernels spill outside the loops over keys: in the machine code every backward branch over a
/// spill spans more than a thousand instructions. On sm_120 the loops of the cutoff among ties spill, too,
/// which run once or twice a segment. The streaming kernels on sm_120 have spills in the loops of the
/// scatter, and of passes whose candidates overflow the buffer. The kernels for large k have one load at most
/// in the loop of the scatter (four on sm_120), and up to nine in those of passes (29 on sm_120, 16 for keys
/// of 64 bits); they were slower with what would have removed them. The wide kernel for keys of 64 bits, and
/// on some architectures kernels for short segments, spill a few values once or twice a segment: their loops
/// over keys are unrolled. The grid kernels, which have 64 registers a thread, spill outside of the loops
/// over keys, but for those that go over all keys again when a sample was misleading. So does
/// `sampled_cluster`, whose loops that sample and filter have no spill on sm_90; on sm_120 several of its
/// short loops that load keys have some. The kernels that sort by groups spill about 60 times a warp for a
/// segment with keys of 64 bits on sm_90, and 130 times on sm_120. The kernels with options spill where they
/// rewrite keys, too. The serving kernels spill up to ten words on sm_120, at most once in any short
/// innermost loop, and their ascending clusters two on sm_90 and sm_100. The searches of the draw and the
/// filter spill a few words, and only on sm_120 within a pass over the row. Look again before raising a
/// limit.
const COLD_SPILLS: &[(&str, &str, u32)] = &[
    ("radix_resident_", "sm_", 128),
    ("radix_resident_64", "sm_120", 192),
    ("radix_ring_", "sm_", 128),
    ("radix_ring_", "sm_120", 720),
    ("radix_large_k_", "sm_", 410),
    ("radix_large_k_64", "sm_", 460),
    ("radix_large_k_", "sm_120", 960),
    ("block_", "sm_90", 50),
    ("block_", "sm_120", 8),
    ("warp_", "sm_80", 120),
    ("warp_", "sm_120", 100),
    ("sampled_cooperative_", "sm_", 1000),
    ("sampled_cluster_", "sm_", 780),
    ("sampled_cluster_8", "sm_", 1260),
    ("sampled_cluster_", "sm_120", 820),
    ("sort_block_64", "sm_120", 8),
    ("sort_grid_", "sm_", 640),
    ("sort_grid_64", "sm_120", 1200),
    ("warp_32x32", "sm_", 24),
    ("warp_16x32", "sm_", 24),
    ("warp_options_", "sm_", 220),
    ("warp_options_16_by_length", "sm_", 400),
    ("warp_options_32_by_length", "sm_", 450),
    ("serving_16", "sm_120", 80),
    ("serving_32", "sm_120", 104),
    ("serving_ascending_32", "sm_120", 24),
    ("serving_cluster_", "sm_120", 128),
    ("serving_cluster_16", "sm_120", 160),
    ("serving_cluster_ascending_", "sm_90", 12),
    ("serving_cluster_ascending_16", "sm_100", 12),
    ("draw_16_unsorted", "sm_", 64),
    ("draw_32_unsorted", "sm_", 64),
    ("draw_cluster_", "sm_", 48),
    ("draw_cluster_", "sm_120", 128),
    ("sampled_cooperative_options_", "sm_", 1300),
    ("sampled_cooperative_options_16", "sm_", 1700),
    ("sampled_cooperative_options_16", "sm_80", 1900),
    ("sampled_cooperative_options_16", "sm_120", 1960),
    ("sampled_cooperative_options_32", "sm_80", 1450),
    ("sampled_cooperative_options_32", "sm_120", 1580),
];

/// Faults that ptxas reports.
pub(super) fn usage_faults(name: &str, arch: &str, usage: Usage) -> Vec<String> {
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

/// The fault that shows in the machine code of the kernel `name`.
pub(super) fn convergence_fault(name: &str, assembly: &Assembly, verdict: &Verdict) -> Option<String> {
    if verdict.harmful.is_empty() {
        return None;
    }
    Some(format!("{name} ({assembly}): a harmful abandoned barrier: {}", verdict.harmful))
}

#[cfg(test)]
mod tests {
    use super::text_faults;

    #[test]
    fn local_memory_panics_and_traps_are_faults() {
        let faults = |text| text_faults("m", text).len();
        assert_eq!(faults("\tld.shared.u32 %r1, [%r2];\n\tret; // panic, trap\n"), 0);
        assert_eq!(faults("\t.local .align 4 .b8 __local_depot0[32];\n\tst.local.b32 [%rd1], 3;\n"), 1);
        assert_eq!(faults("\tcall.uni _RNvNtC4core9panicking18panic_bounds_check, (param0);\n\ttrap;\n"), 2);
        assert_eq!(faults("@%p1 trap;\n"), 1);
        assert_eq!(faults("\tmov.u32 %r1, %clusterid.x;\n"), 1);
    }

    #[test]
    fn instructions_that_ptxas_gets_wrong_are_faults_with_their_reason() {
        for (line, reason) in [
            ("\tmax.s32 \t%r1, %r2, %r3;", "can lose a `neg.s32`"),
            ("@%p1 min.s32 %r1, %r2, 0;", "can lose a `neg.s32`"),
            ("{neg.s32 a, %r2;max.relu.s32 %r1, a, %r3;}", "can lose a `neg.s32`"),
            ("\tadd.s16x2 %r1, %r2, %r3;", "can lose a constant"),
        ] {
            let faults = text_faults("m", line);
            assert!(matches!(&faults[..], [fault] if fault.contains(reason)), "{line}: {faults:?}");
        }
        let harmless = "max.u32 %r1, %r2, %r3;\nmin.s64 %rd1, %rd2, 0;\nadd.s32 %r1, %r2, 1; // max.s32\n";
        assert_eq!(text_faults("m", harmless), [""; 0]);
    }
}
