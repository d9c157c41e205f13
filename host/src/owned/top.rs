//! The best keys along an axis, in one call.

use crate::cpu::filled;
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::key::{Direction, Key, NanOrder};
use crate::request::select;
use crate::segments::Segments;
use crate::validate::long_enough;

/// The `k` largest or smallest keys along an axis, best first, and their indices along it; equal keys by
/// smaller index.
///
/// The results have the shape of the keys, with min(`k`, length) along the axis. Runs on the CPU, and
/// allocates.
///
/// ```
/// use cluster_topk::Top;
/// let keys = [3, 8, /**/ 9, 1, /**/ 4, 7];
/// assert_eq!(Top::largest(1).of(&keys, &[3, 2])?, (vec![8, 9, 7], vec![1, 0, 1]));
/// assert_eq!(Top::smallest(2).axis(0).of(&keys, &[3, 2])?, (vec![3, 1, 4, 7], vec![0, 1, 2, 2]));
/// # Ok::<(), cluster_topk::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "nothing is selected before `of`"]
pub struct Top {
    direction: Direction,
    k: usize,
    axis: Option<usize>,
    nans: NanOrder,
    by_magnitude: bool,
}

impl Top {
    /// The `k` best keys in `direction`.
    pub const fn new(direction: Direction, k: usize) -> Self {
        Self { direction, k, axis: None, nans: NanOrder::Largest, by_magnitude: false }
    }

    /// The `k` largest keys.
    pub const fn largest(k: usize) -> Self {
        Self::new(Direction::Largest, k)
    }

    /// The `k` smallest keys.
    pub const fn smallest(k: usize) -> Self {
        Self::new(Direction::Smallest, k)
    }

    /// Selects along this axis, counted from 0, instead of the last.
    pub const fn axis(self, axis: usize) -> Self {
        Self { axis: Some(axis), ..self }
    }

    /// Sets the position of NaNs, as [`Request::nan_order`](crate::Request::nan_order) does.
    pub const fn nan_order(self, nans: NanOrder) -> Self {
        Self { nans, ..self }
    }

    /// Compares absolute values, as [`Request::by_magnitude`](crate::Request::by_magnitude) does. The keys
    /// keep their signs.
    ///
    /// ```
    /// assert_eq!(cluster_topk::Top::largest(2).by_magnitude().of(&[3, -8, 5], &[3])?, (vec![-8, 5], vec![1, 2]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub const fn by_magnitude(self) -> Self {
        Self { by_magnitude: true, ..self }
    }

    /// Selects from keys of the shape `shape`, in row-major order.
    ///
    /// # Errors
    ///
    /// [`Error::NoSuchAxis`], [`Error::BufferTooShort`], or an error of the sizes: neither the length of the
    /// axis nor the product of the others exceeds 2^31 − 1.
    pub fn of<K: Key>(self, keys: &[K], shape: &[usize]) -> Result<(Vec<K>, Vec<usize>), Error> {
        let axis = self.axis_of(shape)?;
        let product = |dims: &[usize]| dims.iter().fold(1, |all: u128, &dim| all.saturating_mul(dim as u128));
        // Before anything is allocated by these numbers.
        long_enough(BufferName::Keys, product(shape), keys.len())?;
        if shape.contains(&0) {
            return Ok((Vec::new(), Vec::new()));
        }
        let [outer, inner] = [&shape[..axis], &shape[axis + 1..]].map(|dims| product(dims) as usize);
        let k = self.k.min(shape[axis]);
        let (mut best, mut indices) =
            (filled(K::zeroed(), outer * k * inner)?, filled(0, outer * k * inner)?);
        let lines = Segments::axis(keys, [outer, shape[axis], inner]);
        let request = select(self.direction, lines, k).keys_and_indices(&mut best, &mut indices);
        let request = if self.by_magnitude { request.by_magnitude() } else { request };
        request.nan_order(self.nans).run(&Env::cpu())?;
        Ok((best, indices))
    }

    /// Selects from an array of ndarray, or from any view of one (feature `ndarray`). Unless it is contiguous
    /// in row-major order, it is copied first.
    ///
    /// ```
    /// use ndarray::array;
    /// let (best, indices) = cluster_topk::Top::largest(1).axis(0).of_array(&array![[3, 8], [9, 1]])?;
    /// assert_eq!((best, indices), (array![[9, 8]], array![[1, 0]]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Those of [`of`](Self::of).
    #[cfg(feature = "ndarray")]
    #[allow(clippy::type_complexity, reason = "a pair of arrays")]
    pub fn of_array<K: Key, D: ndarray::Dimension>(
        self,
        array: &ndarray::ArrayRef<K, D>,
    ) -> Result<(ndarray::Array<K, D>, ndarray::Array<usize, D>), Error> {
        let (axis, mut shape) = (self.axis_of(array.shape())?, array.raw_dim());
        shape[axis] = shape[axis].min(self.k);
        let (best, indices) =
            self.of(array.as_standard_layout().as_slice().unwrap_or_default(), array.shape())?;
        let fits = "the results have an element for each place of this shape";
        let best = ndarray::Array::from_shape_vec(shape.clone(), best).expect(fits);
        Ok((best, ndarray::Array::from_shape_vec(shape, indices).expect(fits)))
    }

    #[inline]
    fn axis_of(self, shape: &[usize]) -> Result<usize, Error> {
        let (axis, axes) = (self.axis.unwrap_or(shape.len().saturating_sub(1)), shape.len());
        if axis < axes { Ok(axis) } else { Err(Error::NoSuchAxis { axis, axes }) }
    }
}
