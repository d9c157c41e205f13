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
pub(in crate::gpu) struct EmbeddedModule {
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
pub(in crate::gpu) const EMPTY_KERNEL: KernelName = KernelName { module: "empty", entry: "empty" };

include!(concat!(env!("OUT_DIR"), "/modules.rs"));

/// Whether this build carries device code at all.
pub(in crate::gpu) fn has_device_code() -> bool {
    !MODULES.is_empty()
}

pub(super) const DEVICE_CODE_MISSING: Error =
    Error::DeviceCodeMissing { remedy: crate::gpu::MISSING_CODE_REMEDY };

/// The PTX of module `name`.
pub(in crate::gpu) fn module_ptx(name: &str) -> Result<String, Error> {
    if name == EMPTY_KERNEL.module {
        return Ok(include_str!("empty.ptx").into());
    }
    let module = MODULES.iter().find(|module| module.name == name).ok_or(DEVICE_CODE_MISSING)?;
    let ptx = String::from_utf8(decompress_zstd(module.compressed)?).map_err(|_| DEVICE_CODE_MISSING)?;
    Ok(numbering::decode_relative(&ptx))
}

impl Cubin {
    /// That of `module` for `arch`, if this build has it.
    pub(super) fn find(arch: &str, module: &str) -> Option<&'static Self> {
        CUBINS.iter().find(|cubin| cubin.arch == arch && cubin.module == module)
    }

    /// The ELF file.
    pub(super) fn decompress(&self) -> Result<Vec<u8>, Error> {
        decompress_zstd(self.compressed)
    }
}

/// The build script compared the files with their hashes, so this does not fail.
fn decompress_zstd(compressed: &[u8]) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    StreamingDecoder::new(compressed)
        .map_err(|_| DEVICE_CODE_MISSING)?
        .read_to_end(&mut bytes)
        .map_err(|_| DEVICE_CODE_MISSING)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::{MODULES, module_ptx};
    use crate::gpu::driver::kernel_catalog::KERNELS;
    use crate::gpu::driver::kernel_text::{extract_kernel, with_grid_dependency_wait};

    #[test]
    fn every_kernel_is_cut_from_its_module() {
        for module in MODULES {
            let text = module_ptx(module.name).expect("it is there");
            let kernels = || KERNELS.iter().filter(|kernel| kernel.module == module.name);
            assert!(kernels().count() > 0 && !text.contains(".func"), "{}", module.name);
            for kernel in kernels() {
                let own = extract_kernel(&text, &kernel.entry).expect(&kernel.entry);
                assert!(own.contains(&format!(".entry {}(", kernel.entry)), "{}", kernel.entry);
                assert_eq!(own.matches(".entry").count(), 1, "{}", kernel.entry);
                let waiting = with_grid_dependency_wait(&own);
                let waits = waiting.matches("{\n\tgriddepcontrol.wait;\n").count();
                assert_eq!((waits, waiting.contains(".target sm_80")), (1, false), "{}", kernel.entry);
            }
        }
    }
}
