//! Turns the marks of stages in PTX into instructions that count clock cycles, and reads their counters: the
//! core of `gpu-bench --stage-clock`.

use std::fmt::Write;

/// What stands in front of the name of a stage in the PTX.
const MARK: &str = "// stage: ";

/// The stage from the start of a kernel to its first mark.
const START: &str = "start";

/// The most stages of all kernels together.
const MAX_STAGES: usize = 2048;

/// A stage has this many pairs of counters, one for cycles and one for visits. Blocks share them by their
/// index, so that few add to the same pair.
const SLOTS: usize = 128;

/// The number of 32-bit counters.
pub const COUNTERS: usize = MAX_STAGES * SLOTS * 2;

/// The stages of the kernels that have been instrumented, in the order of their counters: the entry point,
/// and the name.
#[derive(Debug, Default)]
pub struct Stages(Vec<(String, String)>);

/// What the first threads of all blocks have spent in a stage.
#[derive(Debug, PartialEq, Eq)]
pub struct StageTime<'a> {
    /// The entry point.
    pub kernel: &'a str,
    /// The stage.
    pub name: &'a str,
    /// Clock cycles.
    pub cycles: u64,
    /// How often they have come to the stage: at least once.
    pub visits: u64,
}

impl Stages {
    /// The module `ptx` with kernels that add to [`COUNTERS`] counters at the device address `address`.
    ///
    /// # Panics
    ///
    /// If the stages outnumber the counters.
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

    /// The stages that a block has come to, by the `counters`, in the order of their first marks in the PTX.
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
