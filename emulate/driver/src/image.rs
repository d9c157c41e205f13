//! What a program gives `cuModuleLoadData`: PTX, or a cubin. A cubin can be loaded, but not run.

use crate::device::Device;
use crate::driver::{Refused, setting};
use core::ffi::{CStr, c_void};
use cudarc::driver::sys::CUresult;
use std::fs::OpenOptions;
use std::io::Write;
use std::sync::Arc;

/// The image of a module.
#[derive(Clone, Debug)]
pub(crate) enum Image {
    Ptx(Arc<str>),
    /// The ELF file.
    Cubin(Arc<[u8]>),
}

const ELF_HEADER_BYTES: usize = 64;

impl Image {
    /// A copy of the image, if the driver takes it.
    ///
    /// # Safety
    ///
    /// `image` leads to text that ends in a zero byte, or to a whole ELF file.
    pub(crate) unsafe fn load(image: *const c_void) -> Refused<Self> {
        // SAFETY: the caller's promise; the header of an ELF file has a zero byte.
        let text = unsafe { CStr::from_ptr(image.cast()) }.to_string_lossy();
        if !text.starts_with("\x7fELF") {
            return Self::of_ptx(&text);
        }
        // SAFETY: the caller's promise.
        let header = unsafe { &*image.cast::<[u8; ELF_HEADER_BYTES]>() };
        // SAFETY: as above.
        Self::of_cubin(header, unsafe { core::slice::from_raw_parts(image.cast(), file_bytes(header)) })
    }

    fn of_ptx(text: &str) -> Refused<Self> {
        let target = text.lines().find_map(|line| line.strip_prefix(".target ")).unwrap_or("nothing");
        let waits = if text.contains("griddepcontrol.wait") { " that waits" } else { "" };
        record(&format!("PTX for {target}{waits}"));
        if !text.contains(".version") {
            return Err(CUresult::CUDA_ERROR_INVALID_IMAGE);
        }
        if target == "sm_90" && Device::get().capability < 90 {
            return Err(CUresult::CUDA_ERROR_INVALID_PTX);
        }
        if std::env::var("EMULATED_JIT_FAILS").is_ok_and(|part| text.contains(&part)) {
            return Err(CUresult::CUDA_ERROR_JIT_COMPILER_NOT_FOUND);
        }
        Ok(Self::Ptx(text.into()))
    }

    fn of_cubin(header: &[u8; ELF_HEADER_BYTES], file: &[u8]) -> Refused<Self> {
        let (made_for, capability) = (architecture(header), Device::get().capability);
        record(&format!("cubin for sm_{made_for}"));
        // By the CUDA programming guide it runs on the same generation, from its own minor version on.
        if made_for / 10 != capability / 10 || made_for > capability {
            return Err(CUresult::CUDA_ERROR_NO_BINARY_FOR_GPU);
        }
        let is_named = std::env::var("EMULATED_CUBIN_FAILS").is_ok_and(|kernel| has_kernel(file, &kernel));
        if setting("EMULATED_LOADS_CUBINS", 0) == 0 || is_named {
            return Err(CUresult::CUDA_ERROR_INVALID_IMAGE);
        }
        Ok(Self::Cubin(file.into()))
    }
}

/// Whether a cubin has a section with the code of this kernel.
pub(crate) fn has_kernel(cubin: &[u8], name: &str) -> bool {
    let section = format!(".text.{name}");
    cubin.split(|&byte| byte == 0).any(|string| string == section.as_bytes())
}

/// The little-endian number of so many bytes at an offset of the header.
fn field(header: &[u8; ELF_HEADER_BYTES], offset: usize, bytes: usize) -> usize {
    header[offset..offset + bytes].iter().rev().fold(0, |number, &byte| number << 8 | usize::from(byte))
}

/// A cubin ends with its table of segments or that of sections.
fn file_bytes(header: &[u8; ELF_HEADER_BYTES]) -> usize {
    let end_of =
        |start, size, count| field(header, start, 8) + field(header, size, 2) * field(header, count, 2);
    end_of(32, 54, 56).max(end_of(40, 58, 60))
}

/// The compute capability times ten. From version 8 of NVIDIA's ABI on it is the second byte of the flags.
fn architecture(header: &[u8; ELF_HEADER_BYTES]) -> u32 {
    let abi_version = header[8];
    header[if abi_version >= 8 { 49 } else { 48 }].into()
}

/// Adds a line to the file that `EMULATED_IMAGES` names.
fn record(image: &str) {
    let Some(path) = std::env::var_os("EMULATED_IMAGES") else { return };
    let file = OpenOptions::new().create(true).append(true).open(path);
    if let Err(error) = file.and_then(|mut file| file.write_all(format!("{image}\n").as_bytes())) {
        eprintln!("emulated driver: cannot write EMULATED_IMAGES: {error}");
    }
}
