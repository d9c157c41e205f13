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
/// loads and stores together. Look at the machine code before raising a limit.
const COLD_SPILLS: &[(&str, &str, u32)] = &[
    // Outside the loops over keys. The kernels for large k also load one word in the loop of the scatter,
    // and up to 16 in those of passes; they were slower with what would have removed them.
    ("radix_resident_64", "sm_90", 48),
    ("radix_ring_", "sm_90", 64),
    ("radix_large_k_", "sm_90", 270),
    ("radix_large_k_64", "sm_90", 380),
    // Once or twice a segment or a tile, whose loops over keys are unrolled.
    ("warp_16x32", "sm_80", 120),
    ("warp_32x32", "sm_80", 96),
    ("warp_32x32", "sm_90", 24),
    ("warp_options_16x32", "sm_", 220),
    ("warp_options_32x32", "sm_", 220),
    ("warp_options_16_by_length", "sm_", 400),
    ("warp_options_32_by_length", "sm_", 450),
    ("compact_8_transpose", "sm_", 48),
    ("compact_16_transpose", "sm_", 32),
    ("compact_32_transpose", "sm_", 64),
    ("join_lists_", "sm_80", 32),
    // Outside the loops over keys, but for those that follow a misleading sample, or that rewrite keys.
    ("sampled_cooperative_", "sm_", 700),
    ("sampled_cooperative_options_16", "sm_", 1900),
    ("sampled_cooperative_options_32", "sm_", 1580),
    ("sampled_cluster_", "sm_", 780),
    ("sampled_cluster_8", "sm_", 1260),
    // The items of a thread take 48 of its 64 registers. In `sort_grid` spills are a fortieth of the
    // instructions.
    ("sort_block_", "sm_", 160),
    ("sort_grid_", "sm_", 1100),
    // A few words once a row, outside the loop over the turns of a stream.
    ("serving_16", "sm_", 72),
    ("serving_32", "sm_", 84),
    ("serving_ascending_", "sm_", 280),
    ("serving_cluster_16", "sm_90", 8),
    ("serving_cluster_32_t256", "sm_90", 8),
    ("serving_cluster_ascending_16_t1024", "sm_90", 20),
    // Outside the passes over a row.
    ("draw_cluster_16_unsorted", "sm_90", 24),
    ("draw_cluster_32_unsorted", "sm_90", 24),
];

/// The same for the cubins that only the wheels have, where they spill more than the limits above allow. No
/// such GPU has measured what that costs.
const BLACKWELL_SPILLS: &[(&str, &str, u32)] = &[
    // On sm_120 also within loops: those of the scatter, of the cutoff among ties, and of the draw's passes.
    ("radix_resident_", "sm_120", 52),
    ("radix_resident_64", "sm_100", 16),
    ("radix_resident_64", "sm_120", 132),
    ("radix_ring_", "sm_100", 48),
    ("radix_ring_", "sm_120", 600),
    ("radix_ring_64", "sm_120", 820),
    ("radix_large_k_", "sm_100", 260),
    ("radix_large_k_", "sm_120", 690),
    ("radix_large_k_64", "sm_120", 830),
    ("draw_cluster_", "sm_120", 108),
    // Also a few words in short loops, some of which load keys.
    ("sampled_cooperative_8", "sm_100", 840),
    ("sampled_cooperative_options_16", "sm_120", 1960),
    ("sampled_cooperative_options_32", "sm_120", 1630),
    ("sampled_cluster_8", "sm_100", 1280),
    ("sampled_cluster_16", "sm_100", 820),
    ("sampled_cluster_16", "sm_120", 880),
    ("sort_grid_", "sm_120", 1450),
    // At most two such instructions in an innermost loop, which may load keys.
    ("serving_16", "sm_120", 84),
    ("serving_32", "sm_100", 128),
    ("serving_32", "sm_120", 88),
    ("serving_cluster_16", "sm_100", 8),
    ("serving_cluster_ascending_16", "sm_100", 12),
    ("serving_cluster_", "sm_120", 100),
    // Outside the innermost loops.
    ("block_8x8192", "sm_120", 8),
    ("block_16x8192", "sm_120", 8),
    ("block_32x8192", "sm_120", 8),
    ("draw_16_unsorted", "sm_120", 40),
    ("draw_32_unsorted", "sm_120", 40),
    ("draw_cluster_16_unsorted", "sm_100", 8),
    ("draw_cluster_32_unsorted", "sm_100", 8),
    ("prefill_32_t64", "sm_120", 24),
    ("prefill_32_t128", "sm_120", 24),
    ("compact_8_write", "sm_120", 16),
    // Once or twice a segment, whose loops over keys are unrolled.
    ("warp_16x32", "sm_100", 24),
    ("warp_16x32", "sm_120", 108),
    ("warp_32x32", "sm_100", 24),
    ("warp_32x32", "sm_120", 76),
    ("warp_64x16", "sm_120", 60),
    ("warp_options_32x32", "sm_120", 240),
    // Up to a tenth of the instructions of the tiled copy, which has no loop.
    ("compact_8_transpose", "sm_120", 460),
    ("compact_16_transpose", "sm_120", 640),
    ("compact_32_transpose", "sm_120", 650),
    ("compact_64_transpose", "sm_120", 180),
];

/// Faults that ptxas reports.
pub(super) fn usage_faults(name: &str, arch: &str, usage: Usage) -> Vec<String> {
    let mut faults = Vec::new();
    let is_known = COLD_SPILLS.iter().chain(BLACKWELL_SPILLS).any(|&(family, of, bytes)| {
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
