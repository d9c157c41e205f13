//! Detects what a kernel must not contain: local memory, panics, instructions that ptxas miscompiles, and
//! harmful abandoned barriers.

use super::convergence::Verdict;
use super::ptxas::Usage;
use super::record::Assembly;
use std::collections::BTreeMap;

/// Searches PTX for local memory, panic paths, traps, and instructions that some versions of ptxas
/// miscompile, which the emulator cannot detect. Returns one message per kind of fault, with its count and
/// its first line. `source_name` identifies `text` in the messages.
pub(super) fn text_faults(source_name: &str, text: &str) -> Vec<String> {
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
        .map(|(kind, (first, lines))| format!("{source_name}: {kind} in {lines} lines, first {first}"))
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

/// Returns a message if kernel `name` has a stack frame but no spills, which means that it uses local memory.
/// Spills themselves are allowed, because the diff of `device/assembled.csv` shows any change in them.
pub(super) fn usage_fault(name: &str, arch: &str, usage: Usage) -> Option<String> {
    let Usage { stack, spill_stores, spill_loads, .. } = usage;
    (spill_stores + spill_loads == 0 && stack > 0)
        .then(|| format!("{name} ({arch}): a stack frame of {stack} bytes that holds no spills"))
}

/// Returns a message if kernel `name` has a harmful abandoned barrier.
pub(super) fn convergence_fault(name: &str, assembly: &Assembly, verdict: &Verdict) -> Option<String> {
    if verdict.harmful.is_empty() {
        return None;
    }
    Some(format!("{name} ({assembly}): a harmful abandoned barrier: {}", verdict.harmful))
}

#[cfg(test)]
mod tests {
    use super::{Usage, text_faults, usage_fault};
    use std::assert_matches;

    #[test]
    fn a_stack_frame_without_spills_is_a_fault() {
        let is_fault = |stack, spill_stores, spill_loads| {
            let usage = Usage { stack, spill_stores, spill_loads, ..Usage::default() };
            usage_fault("k", "sm_120", usage).is_some()
        };
        assert!(!is_fault(0, 0, 0));
        assert!(!is_fault(8, 4, 4));
        assert!(is_fault(8, 0, 0));
    }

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
            assert_matches!(&faults[..], [fault] if fault.contains(reason), "{line}: {faults:?}");
        }
        let harmless = "max.u32 %r1, %r2, %r3;\nmin.s64 %rd1, %rd2, 0;\nadd.s32 %r1, %r2, 1; // max.s32\n";
        assert_eq!(text_faults("m", harmless), [""; 0]);
    }
}
