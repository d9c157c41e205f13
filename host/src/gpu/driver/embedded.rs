//! The device code in the library, and the text of each kernel.

use super::numbering;
use crate::error::Error;
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use ruzstd::decoding::StreamingDecoder;
use std::io::Read;

/// A PTX module in the library.
#[derive(Debug)]
pub(in crate::gpu) struct Embedded {
    /// Its agent family and key width.
    pub(in crate::gpu) name: &'static str,
    /// The PTX with [relative numbers](numbering), compressed by zstd.
    compressed: &'static [u8],
}

include!(concat!(env!("OUT_DIR"), "/modules.rs"));

/// Whether this build carries device code at all.
pub(in crate::gpu) fn any() -> bool {
    !MODULES.is_empty()
}

pub(super) const MISSING: Error = Error::DeviceCodeMissing { remedy: crate::gpu::REMEDY };

/// The PTX of module `name`.
pub(in crate::gpu) fn ptx(name: &str) -> Result<String, Error> {
    let module = MODULES.iter().find(|module| module.name == name).ok_or(MISSING)?;
    let mut decoder = StreamingDecoder::new(module.compressed).map_err(|_| MISSING)?;
    let mut ptx = String::new();
    // The build script compared the modules with their hash, so neither step fails.
    decoder.read_to_string(&mut ptx).map_err(|_| MISSING)?;
    Ok(numbering::absolute(&ptx))
}

/// What a kernel's PTX begins with.
pub(super) const ENTRY: &str = ".visible .entry ";
/// What the name of a kernel ends in whose clusters have 8 blocks, whatever the launch says.
const PORTABLE: &str = "_portable";

/// A module of the kernel `entry` alone, so that the driver compiles no other. Kernels call no functions, and share only the module's head.
pub(super) fn alone(module: &str, entry: &str) -> Option<String> {
    let (mut parts, stored) = (module.split(ENTRY), entry.trim_end_matches(PORTABLE));
    let head = parts.next()?;
    let kernel =
        parts.find(|kernel| kernel.strip_prefix(stored).is_some_and(|rest| rest.starts_with('(')))?;
    let (text, fixed) = (
        [head, ENTRY, kernel].concat(),
        format!("\n.reqnctapercluster {MAX_PORTABLE_CLUSTER_WIDTH}, 1, 1\n{{\n"),
    );
    Some(if stored == entry { text } else { text.replace(stored, entry).replacen("\n{\n", &fixed, 1) })
}

/// The same kernel for programmatic dependent launch, on sm_90 and newer. It may then start while the one before it in the stream still runs,
/// and its first instruction waits for that one's end. It does not release the next kernel early: that made some shapes slower.
pub(super) fn dependent(ptx: &str) -> String {
    const WAIT: &str = "\n{\n\tgriddepcontrol.wait;\n";
    let ptx = ptx.replacen(".target sm_80", ".target sm_90", 1).replacen(".version 7.4", ".version 7.8", 1);
    ptx.replacen("\n{\n", WAIT, 1)
}

#[cfg(test)]
mod tests {
    use super::{MODULES, alone, dependent, ptx};
    use crate::gpu::driver::built::KERNELS;
    use crate::gpu::driver::probe::empty_kernel;
    use cluster_topk_abi::arch::ComputeCapability;

    #[test]
    fn every_kernel_is_cut_from_its_module() {
        for module in MODULES {
            let text = ptx(module.name).expect("it is there");
            let kernels = || KERNELS.iter().filter(|kernel| kernel.module == module.name);
            assert!(kernels().count() > 0 && !text.contains(".func"), "{}", module.name);
            for kernel in kernels() {
                let own = alone(&text, &kernel.entry).expect(&kernel.entry);
                assert!(own.contains(&format!(".entry {}(", kernel.entry)), "{}", kernel.entry);
                assert_eq!(own.matches(".entry").count(), 1, "{}", kernel.entry);
                // A driver that compiles the empty kernel reads this version, too.
                let empty = empty_kernel(ComputeCapability::new(8 + u8::from(kernel.needs_cluster), 0));
                assert!(empty.lines().take(2).all(|line| own.contains(line)), "{}", kernel.entry);
                let dependent = dependent(&own);
                let waits = dependent.matches("{\n\tgriddepcontrol.wait;\n").count();
                assert_eq!((waits, dependent.contains(".target sm_80")), (1, false), "{}", kernel.entry);
            }
        }
    }
}
