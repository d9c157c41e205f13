//! The core of `gpu-bench --stage-clock`: adds instructions that count clock cycles at the stage markers in
//! PTX, and reads the resulting counters.

use std::fmt::Write;

/// The start of a stage marker in the PTX. The stage's name follows.
const MARK: &str = "// stage: ";

/// The stage from the start of a kernel to its first mark.
const START: &str = "start";

/// The maximum number of stages in all kernels together.
const MAX_STAGES: usize = 2048;

/// The number of pairs of counters (cycles and visits) per stage. A block's index chooses its pair, so that
/// few blocks contend for each.
const SLOTS: usize = 128;

/// The number of 32-bit counters that the instrumented kernels need.
pub const COUNTERS: usize = MAX_STAGES * SLOTS * 2;

/// The kernel and the name of each instrumented stage, in the order of their counters.
#[derive(Debug, Default)]
pub struct Stages(Vec<(String, String)>);

/// The total time that the first threads of all blocks spent in one stage.
#[derive(Debug, PartialEq, Eq)]
pub struct StageTime<'a> {
    /// The kernel's entry point.
    pub kernel: &'a str,
    /// The stage's name.
    pub name: &'a str,
    /// The total number of clock cycles.
    pub cycles: u64,
    /// How often a block entered the stage, which is at least 1.
    pub visits: u64,
}

impl Stages {
    /// Returns the module `ptx` with added instructions that update the [`COUNTERS`] counters at the device
    /// address `address`.
    ///
    /// # Panics
    ///
    /// Panics if there are too many stages for the counters.
    pub fn instrument(&mut self, ptx: &str, address: u64) -> String {
        let (mut text, mut kernel, mut is_in_head) = (String::new(), "", false);
        for line in ptx.lines() {
            if let Some((_, name)) = line.split_once(".entry ") {
                (kernel, is_in_head) = (name.trim_end_matches('('), true);
            }
            let mark = line.trim().strip_prefix(MARK);
            if mark.is_some() || line.trim() == "ret;" {
                text += &end_of_stage(address);
            }
            text.extend([line, "\n"]);
            let opens_body = is_in_head && line == "{";
            if opens_body {
                is_in_head = false;
                text += "\t.reg .b32 %timer<4>;\n\t.reg .b64 %counter;\n\t.reg .pred %is_first;\n\tmov.u32 %timer0, %clock;\n";
            }
            if let Some(name) = mark.or(opens_body.then_some(START)) {
                let _ = writeln!(text, "\tmov.b32 %timer1, {};", SLOTS * self.number(kernel, name));
            }
        }
        text
    }

    /// The number of a stage. Marks of one name in one kernel share it.
    fn number(&mut self, kernel: &str, name: &str) -> usize {
        let stage = (kernel.to_owned(), name.to_owned());
        self.0.iter().position(|known| *known == stage).unwrap_or_else(|| {
            assert!(self.0.len() < MAX_STAGES, "more than {MAX_STAGES} stages");
            self.0.push(stage);
            self.0.len() - 1
        })
    }

    /// Returns the time of each stage that any block has entered, in the order in which the stages first
    /// appear in the PTX. `counters` is a host copy of the device counters.
    pub fn times<'a>(&'a self, counters: &'a [u32]) -> impl Iterator<Item = StageTime<'a>> {
        let times = self.0.iter().zip(counters.chunks(2 * SLOTS)).map(|((kernel, name), pairs)| {
            let sum = |first: usize| pairs[first..].iter().step_by(2).copied().map(u64::from).sum();
            StageTime { kernel, name, cycles: sum(0), visits: sum(1) }
        });
        times.filter(|time| time.visits > 0)
    }
}

/// Instructions that add the current stage to its counters. `%timer0` holds the cycle at which it began, and
/// `%timer1` its first slot.
fn end_of_stage(address: u64) -> String {
    format!(
        "\tmov.u32 %timer2, %tid.x;
\tsetp.eq.u32 %is_first, %timer2, 0;
\tmov.u32 %timer2, %ctaid.x;
\tand.b32 %timer2, %timer2, {};
\tadd.s32 %timer2, %timer2, %timer1;
\tmad.wide.u32 %counter, %timer2, 8, {address};
\tmov.u32 %timer2, %clock;
\tsub.s32 %timer3, %timer2, %timer0;
\tmov.b32 %timer0, %timer2;
\t@%is_first red.relaxed.gpu.global.add.u32 [%counter], %timer3;
\t@%is_first red.relaxed.gpu.global.add.u32 [%counter+4], 1;
",
        SLOTS - 1
    )
}
