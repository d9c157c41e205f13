//! `cargo xtask device compare`: checks whether two builds have the same machine code, ignoring the names of
//! kernels and labels.

use super::build;
use super::cuda_tools::{Assembler, CudaTools};
use super::ptx::Ptx;
use super::ptxas::{Usage, assemble};
use crate::{process, workspace};
use anyhow::{Context, Result, ensure};
use rayon::prelude::*;
use regex_lite::Regex;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Modules of one kernel each, by entry point. In the text every kernel has the same name.
type Kernels = BTreeMap<String, String>;

/// A kernel's machine code.
struct Code {
    instructions: Vec<String>,
    usage: Usage,
}

/// Compiles the sources, and prints the kernels whose machine code for `arch` differs from that in `before`,
/// a copy of `host/prebuilt`. Fails if any current kernel has new machine code.
pub(crate) fn compare(before: &Path, arch: &str) -> Result<()> {
    let (mut old, mut new) = (Kernels::new(), Kernels::new());
    for file in
        fs::read_dir(before.join("modules")).with_context(|| format!("no modules in {}", before.display()))?
    {
        old.extend(kernels(&super::numbering::absolute(&String::from_utf8(zstd::decode_all(
            fs::File::open(file?.path())?,
        )?)?))?);
    }
    for module in build::compile_all(false, &[])?.modules {
        new.extend(kernels(&fs::read_to_string(module.path())?)?);
    }
    let all = new.len();
    // The same PTX gives the same machine code.
    let only = |these: &Kernels, others: &Kernels| -> Kernels {
        these.clone().into_iter().filter(|(_, ptx)| !others.values().any(|other| other == ptx)).collect()
    };
    let tools = CudaTools::fetch(Assembler::shipped_for(arch))?;
    let (old, new) = (codes(&tools, &only(&old, &new), arch)?, codes(&tools, &only(&new, &old), arch)?);
    println!("{:<7} {:<36} {:>5} {:>7} {:>7}", "only", "kernel", "regs", "spills", "instr");
    let mut changed = 0;
    for (side, these, others) in [("before", &old, &new), ("now", &new, &old)] {
        for (name, Code { instructions, usage }) in these {
            if !others.values().any(|other| other.instructions == *instructions) {
                let spills = usage.spill_stores + usage.spill_loads;
                println!("{side:<7} {name:<36} {:>5} {spills:>7} {:>7}", usage.registers, instructions.len());
                changed += usize::from(side == "now");
            }
        }
    }
    ensure!(changed == 0, "{changed} of {all} kernels have new machine code");
    println!("all {all} kernels have machine code that was there before");
    Ok(())
}

/// The kernels of a module.
fn kernels(module: &str) -> Result<Kernels> {
    let ptx = Ptx::parse(module)?;
    let alone =
        |entry: &str| Ok((entry.to_owned(), ptx.module(&[(entry, String::new())])?.replace(entry, "kernel")));
    ptx.entries().map(alone).collect()
}

fn codes(tools: &CudaTools, kernels: &Kernels, arch: &str) -> Result<BTreeMap<String, Code>> {
    let directory = workspace::device_dir().join("compare");
    fs::create_dir_all(&directory)?;
    let code = |(name, ptx): (&String, &String)| {
        let (source, cubin) =
            (directory.join(format!("{name}.ptx")), directory.join(format!("{name}.cubin")));
        fs::write(&source, ptx)?;
        let usage = assemble(tools, &source, arch, &cubin)?.into_values().next().context("no kernel")?;
        let listing = process::stdout(tools.nvdisasm().arg("--print-code").arg(&cubin))?;
        Ok((name.clone(), Code { instructions: instructions(&listing), usage }))
    };
    kernels.par_iter().map(code).collect()
}

/// The instructions of a listing, with labels numbered in the order in which they are first used.
fn instructions(listing: &str) -> Vec<String> {
    let (label, mut labels) = (Regex::new(r"\.L_x_\d+").expect("it is a pattern"), BTreeMap::new());
    let lines = listing.lines().map(str::trim).filter(|line| !line.contains("NOP"));
    let code = lines.filter_map(|line| match line.strip_prefix("/*") {
        Some(rest) => Some(rest.split_once("*/")?.1.trim()),
        None => line.starts_with(".L_x_").then_some(line),
    });
    let mut number = |found: &regex_lite::Captures<'_>| {
        let next = labels.len();
        format!("L{}", labels.entry(found[0].to_owned()).or_insert(next))
    };
    code.map(|line| label.replace_all(line, &mut number).into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::instructions;

    #[test]
    fn only_the_numbers_of_labels_do_not_count() {
        let code = |[first, second, target]: [u32; 3], register: u32| {
            instructions(&format!(
                ".L_x_{first}:\n /*0000*/ MOV R{register}, RZ ;\n.L_x_{second}:\n /*0010*/ BRA `(.L_x_{target}) ;\n /*0020*/ NOP;\n"
            ))
        };
        assert_eq!(code([1, 2, 1], 0), code([17, 9, 17], 0));
        assert_ne!(code([1, 2, 1], 0), code([1, 2, 2], 0));
        assert_ne!(code([1, 2, 1], 0), code([1, 2, 1], 3));
    }
}
