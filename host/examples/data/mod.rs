//! The images of handwritten digits. `README.md` has their source and licence.

/// An image has 8 × 8 pixels.
const PIXELS: usize = 64;

/// The images, and the digit that each one shows.
pub(crate) fn digits() -> (Vec<&'static [u8]>, &'static [u8]) {
    const IMAGES: usize = 1797;
    // In a `.npy` file the array follows the header.
    let array = |file: &'static [u8], bytes: usize| &file[file.len() - bytes..];
    let pixels = array(include_bytes!("digits.npy"), IMAGES * PIXELS);
    (pixels.chunks(PIXELS).collect(), array(include_bytes!("digits-labels.npy"), IMAGES))
}

/// The squared distance of two images. With 64 pixels of at most 16, it fits.
pub(crate) fn squared_distance(a: &[u8], b: &[u8]) -> u16 {
    a.iter().zip(b).map(|(&a, &b)| u16::from(a.abs_diff(b)).pow(2)).sum()
}
