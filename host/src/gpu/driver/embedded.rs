//! The device code in the library.

use super::numbering;
use crate::error::Error;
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

#[cfg(test)]
mod tests {
    use super::{MODULES, ptx};
    use crate::gpu::driver::built::KERNELS;
    use crate::gpu::driver::kernel_text::{alone, dependent};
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
