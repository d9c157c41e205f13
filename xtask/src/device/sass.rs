//! `device sass`: a kernel's machine code, with how often each instruction was executed if a profile says so.

use super::build;
use super::cuda_tools::{Assembler, CudaTools};
use super::listing::section;
use super::manifest::Module;
use super::target::TARGETS;
use crate::{process, workspace};
use anyhow::{Context, Result};
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::Path;

/// The number of a line of PTX.
type Line = u32;

/// Prints the machine code of the entry point `entry`. `profile` is a file that the emulated driver has
/// written for it.
pub(crate) fn sass(entry: &str, arch: &str, profile: Option<&Path>) -> Result<()> {
    let manifest = build::compile_all(false, &[])?;
    let tools = CudaTools::fetch(Assembler::NEWEST)?;
    let serves = |module: &&Module| {
        let target = TARGETS.iter().find(|target| target.name == module.target);
        target.is_some_and(|target| target.assembled_for.contains(&arch))
            && module.entries.iter().any(|e| e == entry)
    };
    let module =
        manifest.modules.iter().find(serves).with_context(|| format!("no kernel {entry} for {arch}"))?;
    let text = fs::read_to_string(module.path())?;
    let directory = workspace::device_dir().join("sass");
    fs::create_dir_all(&directory)?;
    let (numbered, cubin) = (directory.join("numbered.ptx"), directory.join("numbered.cubin"));
    fs::write(&numbered, with_line_numbers(&text))?;
    let mut ptxas = tools.ptxas();
    ptxas.args(["--generate-line-info", "--gpu-name", arch, "--output-file"]).arg(&cubin).arg(&numbered);
    process::output(&mut ptxas)?;
    let mut nvdisasm = tools.nvdisasm();
    nvdisasm.arg("--print-code").args(profile.map(|_| "--print-line-info")).arg(&cubin);
    let listing = process::stdout(&mut nvdisasm)?;
    let listing = of_kernel(&listing, entry);
    let Some(profile) = profile else {
        listing.iter().for_each(|line| println!("{line}"));
        return Ok(());
    };
    let code = instructions(&listing);
    let counts = counts(&fs::read_to_string(profile)?)?;
    let executed = executed(&code, &counts);
    let lines: Vec<&str> = text.lines().collect();
    let mut units = BTreeMap::<Unit, f64>::new();
    for (instruction, count) in code.iter().zip(executed) {
        let source = lines.get(instruction.line.wrapping_sub(1) as usize).map_or("", |line| line.trim());
        println!("{count:>12.1}  {:<64}  {source}", instruction.text);
        *units.entry(unit(&instruction.text)).or_default() += count;
    }
    println!("\nexecuted by warps, by the unit of the multiprocessor:");
    units.iter().for_each(|(unit, count)| println!("{count:>12.0}  {unit:?}"));
    Ok(())
}

/// `text`, PTX as LLVM writes it, with directives that tell the assembler the number of each line that holds
/// an instruction.
fn with_line_numbers(text: &str) -> String {
    let mut numbered = String::with_capacity(2 * text.len());
    let mut depth = 0;
    for (line, number) in text.lines().zip(1..) {
        let trimmed = line.trim_start();
        if depth == 1 && trimmed.starts_with(|c: char| c == '@' || c.is_ascii_lowercase()) {
            numbered += &format!(".loc 1 {number} 0\n");
        }
        numbered += line;
        numbered.push('\n');
        if line.starts_with(".address_size") {
            numbered += ".file 1 \"kernel.ptx\"\n";
        }
        depth += line.matches('{').count();
        depth -= line.matches('}').count();
    }
    numbered
}

/// A machine instruction, and the line of PTX that it comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Instruction {
    text: String,
    line: Line,
}

/// The lines of the kernel `entry`.
fn of_kernel<'a>(listing: &'a str, entry: &str) -> Vec<&'a str> {
    let mut inside = false;
    let is_inside = |line: &&str| {
        inside = section(line).map_or(inside, |name| name == entry);
        inside
    };
    listing.lines().filter(is_inside).collect()
}

/// The instructions of a kernel, without the code at its end for warps whose lanes have diverged.
fn instructions(listing: &[&str]) -> Vec<Instruction> {
    let (mut code, mut line) = (Vec::new(), 0);
    let (mut labels, mut diverged) = (HashMap::new(), Vec::new());
    for text in listing.iter().map(|line| line.trim()) {
        if let Some((_, number)) = text.strip_prefix("//##").and_then(|rest| rest.rsplit_once("line ")) {
            line = number
                .split(|c: char| !c.is_ascii_digit())
                .next()
                .and_then(|n| n.parse().ok())
                .unwrap_or(line);
        } else if let Some(label) = text.strip_suffix(':') {
            labels.insert(label.to_owned(), code.len());
        } else if let Some((_, instruction)) = text.strip_prefix("/*").and_then(|rest| rest.split_once("*/"))
        {
            let instruction = instruction.split(';').next().unwrap_or_default().trim();
            if instruction.contains("BRA.DIV") {
                diverged.extend(
                    instruction.split('`').nth(1).map(|label| label.trim_matches(['(', ')']).to_owned()),
                );
            }
            if !instruction.is_empty() && instruction != "NOP" {
                code.push(Instruction { text: instruction.to_owned(), line });
            }
        }
    }
    let end = diverged.iter().filter_map(|label| labels.get(label)).min();
    code.truncate(end.copied().unwrap_or(code.len()));
    code
}

/// How often warps have executed each line: `line,count` in each row.
fn counts(profile: &str) -> Result<HashMap<Line, u64>> {
    let row = |row: &str| {
        let (line, count) = row.split_once(',').context("no comma")?;
        anyhow::Ok((line.parse()?, count.parse()?))
    };
    profile
        .lines()
        .map(|text| row(text).with_context(|| format!("a profile with the row {text:?}")))
        .collect()
}

/// How often each instruction was executed, on average over the copies that the assembler has made of its
/// line, such as by unrolling a loop.
fn executed(code: &[Instruction], counts: &HashMap<Line, u64>) -> Vec<f64> {
    let mut operations = HashMap::<Line, HashMap<&str, u32>>::new();
    for instruction in code {
        *operations.entry(instruction.line).or_default().entry(operation(&instruction.text)).or_default() +=
            1;
    }
    let copies = |line| operations.get(&line).and_then(|all| all.values().min()).copied().unwrap_or(1);
    let count = |line: Line| counts.get(&line).copied().unwrap_or_default() as f64;
    code.iter().map(|instruction| count(instruction.line) / f64::from(copies(instruction.line))).collect()
}

/// What executes an instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Unit {
    /// Comparisons, minima, logic, additions and shifts: two a cycle on a Hopper multiprocessor, which issues
    /// four instructions.
    Integer,
    /// Multiplications and additions of integers: two a cycle.
    MultiplyAdd,
    /// Loads, stores, atomic operations and shuffles.
    LoadStore,
    /// Branches and barriers.
    Control,
    /// What is the same for a whole warp.
    Uniform,
    Other,
}

/// The operation of an instruction, with its modifiers.
fn operation(instruction: &str) -> &str {
    let words = instruction.split_whitespace();
    words.clone().find(|word| !word.starts_with('@')).unwrap_or_default()
}

fn unit(instruction: &str) -> Unit {
    let starts = |names: &[&str]| names.iter().any(|name| operation(instruction).starts_with(name));
    if starts(&["IMAD"]) {
        Unit::MultiplyAdd
    } else if starts(&["LD", "ST", "ATOM", "RED.", "SHFL", "SYNCS"]) {
        Unit::LoadStore
    } else if starts(&["BRA", "BRX", "BS", "BAR", "EXIT", "WARPSYNC", "RET", "CALL", "MEMBAR"]) {
        Unit::Control
    } else if starts(&[
        "REDUX", "POPC", "FLO", "BREV", "MUFU", "I2F", "F2I", "S2", "FADD", "FMUL", "FFMA", "VOTEU",
    ]) {
        Unit::Other
    } else if starts(&["U"]) {
        Unit::Uniform
    } else {
        Unit::Integer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_instructions_are_numbered() {
        let text = ".address_size 64\n.visible .entry a(\n\t.param .b64 p\n)\n\
                    {\n\t.reg .b32 %r<2>;\n\tmov.u32 %r1, 1;\n$L_1:\n\t@%p1 bra $L_1;\n}\n";
        let numbered = with_line_numbers(text);
        let directives: Vec<&str> = numbered.lines().filter(|line| line.starts_with(".loc")).collect();
        assert_eq!(directives, [".loc 1 7 0", ".loc 1 9 0"]);
        assert!(numbered.contains(".file 1"));
    }

    /// A loop that the assembler has unrolled once, and code for lanes that have diverged.
    #[test]
    fn counts_are_divided_among_copies() {
        let listing = ".section .text.b,\"ax\"\n /*0000*/ EXIT ;\n.section .text.a,\"ax\"\n //## File \"kernel.ptx\", line 7\n \
            /*0000*/ IADD3 R1, R1, 0x1, RZ ;\n /*0010*/ @P0 IADD3 R1, R1, 0x1, RZ ;\n //## File \"kernel.ptx\", line 9\n \
            /*0020*/ BRA.DIV UR4, `(.L_x_2) ;\n.L_x_2:\n /*0030*/ LDS R1, [R2] ;\n";
        let code = instructions(&of_kernel(listing, "a"));
        assert_eq!(code.iter().map(|one| one.line).collect::<Vec<_>>(), [7, 7, 9]);
        assert_eq!(executed(&code, &counts("7,10\n9,3\n").unwrap()), [5.0, 5.0, 3.0]);
        assert_eq!(
            code.iter().map(|one| unit(&one.text)).collect::<Vec<_>>(),
            [Unit::Integer, Unit::Integer, Unit::Control]
        );
        assert!(counts("7;10").is_err());
    }
}
