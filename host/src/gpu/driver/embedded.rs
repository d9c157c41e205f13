//! The device code in the library.

use super::numbering;
use crate::error::Error;
use cluster_topk_abi::plan::KernelName;
use ruzstd::decoding::StreamingDecoder;
use std::io::Read;

// The build script embeds the files of these crates, which have no items. Cargo would call them unused.
use {cluster_topk_sm80 as _, cluster_topk_sm90 as _};

/// A PTX module in the library.
#[derive(Debug)]
pub(in crate::gpu) struct Embedded {
    /// Its agent family and key width.
    pub(in crate::gpu) name: &'static str,
    /// The PTX with [relative numbers](numbering), compressed by zstd.
    compressed: &'static [u8],
}

/// The machine code of a module's kernels, with their portable forms.
#[derive(Debug)]
pub(super) struct Cubin {
    /// Such as `sm_90`.
    pub(super) arch: &'static str,
    pub(super) module: &'static str,
    /// By zstd.
    compressed: &'static [u8],
}

/// The kernel with which an engine asks what the driver and the device allow.
pub(in crate::gpu) const EMPTY: KernelName = KernelName { module: "empty", entry: "empty" };

include!(concat!(env!("OUT_DIR"), "/modules.rs"));

/// Whether this build carries device code at all.
pub(in crate::gpu) fn any() -> bool {
    !MODULES.is_empty()
}

pub(super) const MISSING: Error = Error::DeviceCodeMissing { remedy: crate::gpu::REMEDY };

/// The PTX of module `name`.
pub(in crate::gpu) fn ptx(name: &str) -> Result<String, Error> {
    if name == EMPTY.module {
        return Ok(include_str!("empty.ptx").into());
    }
    let module = MODULES.iter().find(|module| module.name == name).ok_or(MISSING)?;
    let ptx = String::from_utf8(unpacked(module.compressed)?).map_err(|_| MISSING)?;
    Ok(numbering::absolute(&ptx))
}

impl Cubin {
    /// That of `module` for `arch`, if this build has it.
    pub(super) fn find(arch: &str, module: &str) -> Option<&'static Self> {
        CUBINS.iter().find(|cubin| cubin.arch == arch && cubin.module == module)
    }

    /// The ELF file.
    pub(super) fn bytes(&self) -> Result<Vec<u8>, Error> {
        unpacked(self.compressed)
    }
}

/// The build script compared the files with their hashes, so this does not fail.
fn unpacked(compressed: &[u8]) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    StreamingDecoder::new(compressed).map_err(|_| MISSING)?.read_to_end(&mut bytes).map_err(|_| MISSING)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::{MODULES, ptx};
    use crate::gpu::driver::built::KERNELS;
    use crate::gpu::driver::kernel_text::{alone, waiting};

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
                let waiting = waiting(&own);
                let waits = waiting.matches("{\n\tgriddepcontrol.wait;\n").count();
                assert_eq!((waits, waiting.contains(".target sm_80")), (1, false), "{}", kernel.entry);
            }
        }
    }
}
