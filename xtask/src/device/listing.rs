//! Parses the control flow of each kernel from the output of `nvdisasm --print-code`.

use super::predicates::Predicates;
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, HashMap};

/// The number of a convergence barrier: `B0` to `B15`.
pub(super) type Barrier = u8;

/// A machine instruction, reduced to its effect on control flow and predicates.
#[derive(Debug)]
pub(super) struct Instruction<'a> {
    /// The address in hexadecimal, as in the listing.
    pub(super) address: &'a str,
    pub(super) operation: Operation,
    /// The instruction's guard, and the predicate that is a branch's first operand. The instruction takes
    /// effect only if both are true. Either may be empty.
    pub(super) conditions: [Predicates; 2],
    /// The facts about predicates that the instruction may invalidate.
    pub(super) overwrites: Predicates,
}

/// An instruction's effect on control flow. Branch targets are indices into the kernel's instructions.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// `BSSY` makes the thread a member of a barrier.
    Enrol(Barrier),
    /// `BSYNC` waits for the other members, and ends the barrier's region.
    Join(Barrier),
    /// `BREAK` removes the thread from a barrier. `BMOV` counts too, because the program then manages the
    /// barrier's state itself.
    Leave(Barrier),
    /// Continues at one of the targets. `EXIT` has none.
    Jump(Vec<usize>),
    /// Continues at the target or at the next instruction, depending on the other lanes.
    JumpWithWarp(Vec<usize>),
    /// `BRA.DIV` branches to the target if the warp has diverged.
    JumpIfDiverged(Vec<usize>),
    /// `WARPSYNC` reconverges the warp.
    Converge,
    /// A shuffle, vote or barrier, which assumes a converged warp.
    Collective,
    /// Starts a bulk copy to shared memory.
    BulkCopy,
    Other,
}

/// The kernel whose code a line starts.
fn section(line: &str) -> Option<&str> {
    line.trim_ascii_start().strip_prefix(".section")?.trim_start().strip_prefix(".text.")?.split(',').next()
}

/// Returns the instructions of each kernel in `listing`, by the kernel's name.
pub(super) fn parse(listing: &str) -> Result<BTreeMap<&str, Vec<Instruction<'_>>>> {
    let mut sections: Vec<Section<'_>> = Vec::new();
    for line in listing.lines() {
        let line = line.trim_ascii();
        if let (Some(code), Some(last)) = (line.strip_prefix("/*"), sections.last_mut()) {
            last.lines.push(code);
        } else if let (Some(label), Some(last)) = (line.strip_suffix(':'), sections.last_mut()) {
            last.labels.insert(label, last.lines.len());
        } else if let Some(name) = section(line) {
            sections.push(Section { name, lines: Vec::new(), labels: HashMap::new() });
        }
    }
    sections.iter().map(|section| Ok((section.name, section.instructions()?))).collect()
}

/// The text of a kernel.
struct Section<'a> {
    name: &'a str,
    /// Those with an instruction, from the address on.
    lines: Vec<&'a str>,
    /// The index of the instruction behind each label.
    labels: HashMap<&'a str, usize>,
}

impl<'a> Section<'a> {
    fn instructions(&self) -> Result<Vec<Instruction<'a>>> {
        let read = |line| self.instruction(line).with_context(|| format!("in {}: /*{line}", self.name));
        self.lines.iter().copied().map(read).collect()
    }

    fn instruction(&self, line: &'a str) -> Result<Instruction<'a>> {
        let (address, text) = line.split_once('*').context("no address")?;
        let text = text.strip_prefix('/').context("no address")?.trim_ascii_start();
        let (guard, text) = text.strip_prefix('@').map_or(("", text), first_word);
        let (opcode, operands) = first_word(text);
        let guard = Predicates::parse(guard.as_bytes()).unwrap_or(Predicates::NONE);
        let operation = self.operation(opcode, operands)?;
        let is_control = matches!(operation, Operation::Jump(_) | Operation::Join(_) | Operation::Leave(_));
        let first = if is_control { operands.split(',').next().unwrap_or_default() } else { "" };
        let condition = Predicates::parse(first.as_bytes()).unwrap_or(Predicates::NONE);
        let overwrites = match opcode.as_bytes() {
            [b'C', b'A', b'L', b'L', ..] | [b'R', b'2', b'P', ..] | [b'U', b'R', b'2', ..] => Predicates::ALL,
            _ if is_control => Predicates::NONE,
            _ => possible_results(operands),
        };
        Ok(Instruction { address, operation, conditions: [guard, condition], overwrites })
    }

    fn operation(&self, opcode: &str, operands: &str) -> Result<Operation> {
        let (name, modifiers) = opcode.split_once('.').unwrap_or((opcode, ""));
        Ok(match name {
            "BSSY" => Operation::Enrol(barrier(operands).context("no barrier")?),
            "BSYNC" => Operation::Join(barrier(operands).context("no barrier")?),
            "BREAK" => Operation::Leave(barrier(operands).context("no barrier")?),
            "BMOV" => barrier(operands).map_or(Operation::Other, Operation::Leave),
            "EXIT" | "RET" | "BPT" => Operation::Jump(Vec::new()),
            "BRA" if modifiers.contains("DIV") => Operation::JumpIfDiverged(self.targets(operands)?),
            "BRA" if modifiers.contains("CONV") || modifiers.contains("ANY") => {
                Operation::JumpWithWarp(self.targets(operands)?)
            }
            "BRA" | "BRX" | "BRXU" | "JMP" | "JMX" | "JMXU" => Operation::Jump(self.targets(operands)?),
            // A far jump. A subroutine has a name, and is taken to leave the barriers as they were.
            "CALL" if operands.contains(LABEL) => Operation::Jump(self.targets(operands)?),
            "WARPSYNC" => Operation::Converge,
            "SHFL" | "REDUX" | "CREDUX" | "VOTE" | "VOTEU" | "MATCH" | "BAR" => Operation::Collective,
            "UBLKCP" => Operation::BulkCopy,
            _ => Operation::Other,
        })
    }

    fn targets(&self, operands: &str) -> Result<Vec<usize>> {
        let labels = words(operands).filter(|word| word.starts_with(LABEL));
        let index = |label| self.labels.get(label).copied().with_context(|| format!("no label {label}"));
        let targets = labels.map(index).collect::<Result<Vec<_>>>()?;
        // With `--no-dataflow` nvdisasm does not list those of `BRX`, and the code behind it would seem out
        // of reach.
        ensure!(!targets.is_empty(), "a branch without targets");
        Ok(targets)
    }
}

/// What the name of a label starts with.
const LABEL: &str = ".L_x_";

/// The first word, and what follows it.
fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text.trim_end_matches(';'), ""))
}

fn words(operands: &str) -> impl Iterator<Item = &str> {
    operands.split([' ', ',', ';', '(', ')', '"'])
}

fn barrier(operands: &str) -> Option<Barrier> {
    words(operands).find_map(|word| word.strip_prefix('B')?.parse().ok())
}

/// Both statements about each predicate among the first three operands, which is where results stand.
fn possible_results(operands: &str) -> Predicates {
    let mut named = Predicates::NONE;
    // Most instructions name none, and this search is fast even in a build without optimisation.
    if !operands.contains('P') {
        return named;
    }
    for operand in operands.split(',').take(3) {
        let (word, _) = first_word(operand.trim_ascii_start());
        named = named.with(Predicates::parse(word.as_bytes()).unwrap_or(Predicates::NONE));
    }
    named.with(named.negated())
}

#[cfg(test)]
mod tests {
    use super::{Operation, parse};

    #[test]
    fn each_kernel_has_its_own_labels_and_indirect_branches_have_targets() {
        let listing = ".section .text.a,\"ax\"\n/*0000*/ UBLKCP.S.G [UR8], [UR4], UR6 ;\n/*0010*/ NOP;\n\
            .section .text.b,\"ax\"\n/*0000*/ BRX R8 -0x10 (*\"BRANCH_TARGETS .L_x_2,.L_x_1\"*);\n\
            .L_x_1:\n/*0010*/ @!P0 BREAK.RELIABLE B11 ;\n.L_x_2:\n/*0020*/ BRA `(.L_x_2);\n";
        let kernels = parse(listing).unwrap();
        let operations = |name| kernels[name].iter().map(|one| &one.operation).collect::<Vec<_>>();
        assert_eq!(operations("a"), [&Operation::BulkCopy, &Operation::Other]);
        assert_eq!(
            operations("b"),
            [&Operation::Jump(vec![2, 1]), &Operation::Leave(11), &Operation::Jump(vec![2])]
        );
    }

    #[test]
    fn a_branch_that_cannot_be_followed_is_an_error() {
        for branch in ["BRX R10 -0x590 ;", "BRA `(.L_x_7) ;"] {
            assert!(parse(&format!(".section .text.a,\"ax\"\n/*0000*/ {branch}\n")).is_err(), "{branch}");
        }
    }
}
