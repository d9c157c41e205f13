//! Kernels that are made from the text of the embedded ones when they are loaded. `cargo xtask device check` makes some in the same way.

use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use cluster_topk_abi::by_row::{SHORT, SUFFIX, SUFFIX_OF_WARPS, WARP_LEN, short_len};
use std::fmt::Write;

/// What a kernel's PTX begins with.
pub(crate) const ENTRY: &str = ".visible .entry ";

/// What the name of a kernel ends in whose clusters have 8 blocks, whatever the launch says.
const PORTABLE: &str = "_portable";

/// The module of the kernels that choose the method for each row.
const BY_ROW: &str = "by_row_32";

/// A module of the kernel `entry` alone, so that the driver compiles no other. `ptx` gives the text of an embedded module.
pub(crate) fn kernel(
    module: &str,
    entry: &str,
    mut ptx: impl FnMut(&str) -> Option<String>,
) -> Option<String> {
    let stored = [PORTABLE, SUFFIX, SUFFIX_OF_WARPS]
        .into_iter()
        .find_map(|suffix| entry.strip_suffix(suffix))
        .filter(|_| module != BY_ROW);
    let text = alone(&ptx(module)?, stored.unwrap_or(entry))?;
    let Some(stored) = stored else { return Some(text) };
    let text = text.replace(stored, entry);
    let (head, body) = parts(&text)?;
    if entry.ends_with(PORTABLE) {
        return Some(format!(
            "{head}\n.reqnctapercluster {MAX_PORTABLE_CLUSTER_WIDTH}, 1, 1\n{{\n{body}\n}}\n"
        ));
    }
    let choice = [BY_ROW, if entry.ends_with(SUFFIX) { "" } else { SUFFIX_OF_WARPS }].concat();
    let choice = alone(&ptx(BY_ROW)?, &choice)?.replace(&choice, entry);
    // Its registers stay visible within the other kernels.
    let choice = parts(&choice)?.1.replace("%r", "%by_r").replace("%p", "%by_p");
    let threads = head.split_once(".maxntid ")?.1.split(',').next()?.parse().ok()?;
    let longest = short_len(threads, capacity(module, stored));
    // `_options_32`, for example.
    let form = &module[module.find("_options").or_else(|| module.rfind('_'))?..];
    let mut whole = format!("{head}\n{{\n");
    for (number, line) in choice.lines().enumerate() {
        let Some(place) = line.trim().strip_prefix("// kernel ") else {
            writeln!(whole, "{line}").ok()?;
            continue;
        };
        let (name, block) = place.split_once(' ').unwrap_or((place, "%ctaid.x"));
        let inner = match name.parse::<u32>() {
            Err(_) => body.to_owned(),
            Ok(len) if len > longest => continue,
            Ok(len) => {
                let (family, size) = if len > WARP_LEN { ("block", len) } else { ("warp", len / SHORT[0].1) };
                let short = format!("{family}{form}x{size}");
                parts(&alone(&ptx(&[family, form].concat())?, &short)?)?.1.replace(&short, entry)
            }
        };
        let inner = inner.replace("$L_", &format!("$L{number}_")).replace("%ctaid.x", block);
        writeln!(
            whole,
            "{{\n{}\n}}\n$L{number}_end:",
            inner.replace("\tret;", &format!("\tbra $L{number}_end;"))
        )
        .ok()?;
    }
    Some(whole + "}\n")
}

/// The kernels that a module holds, and those that the planner may ask to be made of them.
pub(crate) fn entries(module: &str, text: &str) -> Vec<String> {
    let stored = text.split(ENTRY).skip(1).filter_map(|kernel| kernel.split('(').next());
    let is_of = |families: &[&str]| families.iter().any(|family| module.starts_with(family));
    let has_all_forms = module.ends_with("_16") || module.ends_with("_32");
    let has_rows = has_all_forms
        && is_of(&["block_", "held_", "delegates_", "sampled_", "radix_"])
        && !is_of(&["block_pipelined"]);
    let made = |entry: &str| {
        let by_row = (has_rows && capacity(module, entry) > WARP_LEN).then_some(SUFFIX);
        let by_warps = (has_rows && is_of(&["sampled_block"])).then_some(SUFFIX_OF_WARPS);
        [Some(""), by_row, by_warps]
            .into_iter()
            .flatten()
            .map(|suffix| [entry, suffix].concat())
            .collect::<Vec<_>>()
    };
    stored.filter(|_| module != BY_ROW).flat_map(made).collect()
}

/// The longest segment that a block kernel is made for, which its name says; any length for other kernels.
fn capacity(module: &str, entry: &str) -> u32 {
    let size =
        entry.strip_prefix(module).and_then(|rest| rest.strip_prefix('x')?.split('_').next()?.parse().ok());
    size.filter(|_| module.starts_with("block_")).unwrap_or(u32::MAX)
}

/// The kernel `entry` of a module. Kernels call no functions, and share only the module's head.
fn alone(module: &str, entry: &str) -> Option<String> {
    let mut parts = module.split(ENTRY);
    let head = parts.next()?;
    let kernel = parts.find(|kernel| kernel.strip_prefix(entry).is_some_and(|rest| rest.starts_with('(')))?;
    Some([head, ENTRY, kernel].concat())
}

/// What precedes the body of a module's only kernel, and that body without its braces.
fn parts(module: &str) -> Option<(&str, &str)> {
    let (head, rest) = module.split_once("\n{\n")?;
    Some((head, rest.rsplit_once("\n}")?.0))
}
