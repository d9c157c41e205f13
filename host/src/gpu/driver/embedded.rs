//! The compressed PTX modules and cubins that the build script embeds in the library.

use super::numbering;
use crate::error::Error;
use cluster_topk_abi::plan::KernelName;
use ruzstd::decoding::StreamingDecoder;
use std::io::Read;

// The build script embeds files from these crates, which have no Rust items. Without this line, Cargo would
// report the dependencies as unused.
use {cluster_topk_sm80 as _, cluster_topk_sm90 as _};

/// An embedded PTX module.
#[derive(Debug)]
pub(in crate::gpu) struct EmbeddedModule {
    /// The name of the module, which ends in its key width, such as `compact_32`.
    pub(in crate::gpu) name: &'static str,
    /// The PTX with [relative register and label numbers](numbering), compressed with zstd.
    compressed: &'static [u8],
}

/// The machine code of one module for one architecture. It includes the module's
/// [portable kernels](super::kernel_text::PORTABLE_SUFFIX), whose cluster width is compiled in.
#[derive(Debug)]
pub(super) struct Cubin {
    /// The architecture, such as `sm_90`.
    pub(super) arch: &'static str,
    pub(super) module: &'static str,
    /// The ELF file, compressed with zstd.
    compressed: &'static [u8],
}

/// A kernel that does nothing. A new engine loads it to test the driver, and to query the device's limits.
pub(in crate::gpu) const EMPTY_KERNEL: KernelName = KernelName { module: "empty", entry: "empty" };

// The generated file defines the lists `MODULES` and `CUBINS`, and `MODULES_HASH`, which identifies this
// build of the kernels.
include!(concat!(env!("OUT_DIR"), "/modules.rs"));

/// Returns whether this build contains any device code.
pub(in crate::gpu) fn has_device_code() -> bool {
    !MODULES.is_empty()
}

/// The error for embedded code that is missing or cannot be decoded.
pub(super) const DEVICE_CODE_MISSING: Error =
    Error::DeviceCodeMissing { remedy: crate::gpu::MISSING_CODE_REMEDY };

/// Decompresses and returns the PTX of the module `name`.
pub(in crate::gpu) fn module_ptx(name: &str) -> Result<String, Error> {
    if name == EMPTY_KERNEL.module {
        return Ok(include_str!("empty.ptx").into());
    }
    let module = MODULES.iter().find(|module| module.name == name).ok_or(DEVICE_CODE_MISSING)?;
    let ptx = String::from_utf8(decompress_zstd(module.compressed)?).map_err(|_| DEVICE_CODE_MISSING)?;
    Ok(numbering::absolute(&ptx))
}

impl Cubin {
    /// Returns the cubin of `module` for `arch`, if this build contains it.
    pub(super) fn find(arch: &str, module: &str) -> Option<&'static Self> {
        CUBINS.iter().find(|cubin| cubin.arch == arch && cubin.module == module)
    }

    /// Returns the ELF file.
    pub(super) fn decompress(&self) -> Result<Vec<u8>, Error> {
        decompress_zstd(self.compressed)
    }
}

/// Decompresses an embedded file. An error is not expected, because the build script has verified its hash.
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
    fn every_kernel_can_be_extracted_from_its_module() {
        for module in MODULES {
            let text = module_ptx(module.name).expect("the module is embedded");
            let kernels = || KERNELS.iter().filter(|kernel| kernel.module == module.name);
            assert!(kernels().count() > 0 && !text.contains(".func"), "{}", module.name);
            for kernel in kernels() {
                let kernel_ptx = extract_kernel(&text, &kernel.entry).expect(&kernel.entry);
                assert!(kernel_ptx.contains(&format!(".entry {}(", kernel.entry)), "{}", kernel.entry);
                assert_eq!(kernel_ptx.matches(".entry").count(), 1, "{}", kernel.entry);
                let with_wait = with_grid_dependency_wait(&kernel_ptx);
                let waits = with_wait.matches("{\n\tgriddepcontrol.wait;\n").count();
                assert_eq!((waits, with_wait.contains(".target sm_80")), (1, false), "{}", kernel.entry);
            }
        }
    }
}
