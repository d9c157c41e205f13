//! The arrays that a call reads beside its keys: converted and copied where need be, and kept until the call
//! has been made.

use crate::argument::{Argument, Object};
use crate::array::{Array, Device, Dims};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::{self, with_type};
use crate::framework::{Framework, RegisterItem};
use cluster_topk::args::{Argument as _, DeferredSequence, LIMIT, Lowered};
use cluster_topk::{KeyType, Mask, PageTable, filled};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyInt, PyList, PyTuple};

/// The elements of an argument.
#[derive(Clone, Copy)]
pub(crate) struct Elements {
    /// The types that are accepted.
    given: &'static [KeyType],
    /// Those of them that the engine reads.
    read: &'static [KeyType],
    /// What the others, and lists, become.
    to: KeyType,
}

impl Elements {
    pub(crate) const INTEGERS: Self =
        Self { given: dtype::INTEGERS, read: dtype::INTEGERS, to: KeyType::I64 };
    /// 64 bits, whatever their sign.
    pub(crate) const BITS: Self = Self { read: &[KeyType::I64, KeyType::U64], ..Self::INTEGERS };
    /// Not from uint64, which would wrap around.
    pub(crate) const INT64: Self = Self {
        given: &[
            KeyType::I64,
            KeyType::I32,
            KeyType::I16,
            KeyType::I8,
            KeyType::U32,
            KeyType::U16,
            KeyType::U8,
        ],
        read: &[KeyType::I64],
        to: KeyType::I64,
    };
    /// Places in an array. Each further type would be compiled for each type of key, but uint64 would wrap
    /// around in a conversion.
    pub(crate) const LIST_CAPACITY: Self =
        Self { read: &[KeyType::I64, KeyType::I32, KeyType::U64], ..Self::INTEGERS };
    pub(crate) const INDICES: Self = Self { given: dtype::INDICES, ..Self::INTEGERS };
    pub(crate) const FLOAT32: Self = Self { given: &KeyType::ALL, read: &[KeyType::F32], to: KeyType::F32 };
}

/// The types of a mask's words.
const WORDS: &[KeyType] = &[KeyType::I32, KeyType::U32];

/// The keys that a mask is for.
#[derive(Clone, Copy)]
pub(crate) struct Masked<'s, 'py> {
    pub(crate) shape: &'s [usize],
    pub(crate) dim: usize,
    /// Those of a selection, which may say where its rows begin. They have been checked.
    pub(crate) options: Option<&'s Bound<'py, PyDict>>,
}

impl Masked<'_, '_> {
    /// Whether rows begin elsewhere than the keys do. Their words may then have any width, which bounds them.
    fn have_begins(self) -> PyResult<bool> {
        for name in ["starts", "offsets", "begins"] {
            if let Some(options) = self.options
                && options.get_item(name)?.is_some_and(|begins| !begins.is_none())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// A mask or a page table.
#[derive(Clone, Copy)]
pub(crate) struct Table {
    elements: Buffer,
    /// The elements of a row.
    width: usize,
    /// Those from one row to the next, unless all rows of the keys share the only one.
    pitch: Option<usize>,
    /// Its row for each row of the keys.
    row_map: Option<Buffer>,
}

impl Table {
    /// See [`Buffer::endless`].
    pub(crate) fn endless(self) -> Self {
        Self { elements: self.elements.endless(), row_map: self.row_map.map(Buffer::endless), ..self }
    }

    /// That of the keys behind so many of their `rows`.
    pub(crate) fn skip(self, rows: usize) -> Self {
        match self.row_map {
            Some(map) => Self { row_map: Some(map.skip(rows)), ..self },
            None => Self { elements: self.elements.skip(rows * self.pitch.unwrap_or(0)), ..self },
        }
    }

    pub(crate) const fn width(self) -> usize {
        self.width
    }

    /// For how many keys a row of a mask has bits.
    pub(crate) fn masked_keys(self) -> usize {
        self.width.saturating_mul(32).min(LIMIT as usize)
    }

    /// An endless table with at least so many `elements` in a row.
    pub(crate) fn widened(self, elements: usize) -> Self {
        let width = self.width.max(elements);
        Self { width, pitch: self.pitch.map(|pitch| pitch.max(width)), ..self }
    }

    /// # Safety
    ///
    /// The buffers are as [`Addressed::read`] requires.
    pub(crate) unsafe fn mask<'a, M: Addressed>(self) -> Mask<'a, M> {
        // SAFETY: the caller's promise; words with a sign have the same bits.
        let words = unsafe { M::read::<u32>(self.elements) };
        let mask = match self.pitch {
            Some(pitch) => Mask::spaced(words, self.width, pitch),
            None => Mask::shared(words),
        };
        let Some(map) = self.row_map else { return mask };
        // SAFETY: the caller's promise; the buffer has chosen the type.
        with_type!(map.dtype, T in integers => mask.row_map(unsafe { M::read::<T>(map) }))
    }

    /// # Safety
    ///
    /// As above.
    pub(crate) unsafe fn pages<'a, M: Addressed>(self) -> PageTable<'a, M> {
        let Self { elements, width, row_map, .. } = self;
        let table = with_type!(elements.dtype, T in integers => {
            // SAFETY: the caller's promise; the buffer has chosen the type.
            PageTable::rows(unsafe { M::read::<T>(elements) }, width)
        });
        let Some(map) = row_map else { return table };
        // SAFETY: as above.
        with_type!(map.dtype, T in integers => table.row_map(unsafe { M::read::<T>(map) }))
    }
}

/// A number for each row that is at most `most`, or that number for all.
///
/// # Safety
///
/// The buffer is as [`Addressed::read`] requires.
pub(crate) unsafe fn bounded<'a, M: Addressed>(each: Option<Buffer>, most: usize) -> Lowered<'a, M> {
    // SAFETY: the caller's promise.
    unsafe { within(each, 0, most) }
}

/// The same with a lower bound.
///
/// # Safety
///
/// That of [`bounded`].
pub(crate) unsafe fn within<'a, M: Addressed>(
    each: Option<Buffer>,
    least: usize,
    most: usize,
) -> Lowered<'a, M> {
    let Some(each) = each else { return most.lower() };
    with_type!(each.dtype, T in integers => {
        // SAFETY: the caller's promise; the buffer has chosen the type.
        DeferredSequence::new(unsafe { M::read::<T>(each) }).bounds(least..=most).lower()
    })
}

/// The shape of `rows` with `length` elements each.
pub(crate) fn with_last(rows: &[usize], length: usize) -> Dims {
    rows.iter().copied().chain([length]).collect()
}

/// The number of elements in an array of this shape, or `usize::MAX` if there are more.
pub(crate) fn element_count(shape: &[usize]) -> usize {
    shape.iter().fold(1, |count, &length| count.saturating_mul(length))
}

fn is_list(object: &Object<'_>) -> bool {
    object.is_instance_of::<PyList>() || object.is_instance_of::<PyTuple>()
}

/// The numbers of a list or a tuple of so many `int`. A framework takes longer to make an array of a few than
/// the CPU takes for a small call.
fn plain_integers(given: &Object<'_>, count: usize) -> Option<Vec<i64>> {
    if !is_list(given) || given.len().ok()? != count {
        return None;
    }
    let mut numbers = filled(0, count).ok()?;
    for (nth, number) in numbers.iter_mut().enumerate() {
        *number = given.get_item(nth).ok()?.cast_exact::<PyInt>().ok()?.extract().ok()?;
    }
    Some(numbers)
}

/// Whether an argument that may be a number is none. An array of one element is a number to Python, too, by a
/// copy from its device.
pub(crate) fn is_array(argument: &Argument<'_>) -> PyResult<bool> {
    let value = &argument.value;
    // From NumPy 2.6 on its numbers have `__dlpack__`, too. Only arrays have `__len__`.
    Ok(is_list(value)
        || value.hasattr(pyo3::intern!(value.py(), "__dlpack__"))?
            && value.hasattr(pyo3::intern!(value.py(), "__len__"))?)
}

pub(crate) struct Inputs<'f, 'py> {
    pub(crate) framework: &'f Framework<'py>,
    kept: Vec<Array<'py>>,
    /// The numbers of lists for which the framework has made no array.
    listed: Vec<Vec<i64>>,
}

impl<'f, 'py> Inputs<'f, 'py> {
    pub(crate) const fn new(framework: &'f Framework<'py>) -> Self {
        Self { framework, kept: Vec::new(), listed: Vec::new() }
    }

    pub(crate) fn keep(&mut self, array: Array<'py>) {
        self.kept.push(array);
    }

    pub(crate) fn overlaps(&self, output: Buffer) -> bool {
        self.kept.iter().filter_map(|array| array.buffer).any(|input| input.overlaps(output))
    }

    pub(crate) fn contiguous(&mut self, array: Array<'py>) -> PyResult<Buffer> {
        let RegisterItem { array, buffer } = self.framework.contiguous(array)?;
        self.keep(array);
        Ok(buffer)
    }

    /// An array, or that of a list. A broadcast is not copied yet, so that its shape can be refused first.
    pub(crate) fn given(&self, argument: &Argument<'py>, elements: Elements) -> PyResult<Array<'py>> {
        let given = if is_list(&argument.value) {
            self.framework.listed(argument, elements.to)?
        } else {
            argument.value.clone()
        };
        self.framework.import(argument.name, given, elements.given)
    }

    /// Its elements as the engine reads them.
    pub(crate) fn readable(&mut self, array: Array<'py>, elements: Elements) -> PyResult<Buffer> {
        let is_read = elements.read.contains(&array.dtype);
        self.contiguous(if is_read { array } else { self.framework.converted(&array, elements.to)? })
    }

    pub(crate) fn of_shape(
        &mut self,
        argument: Argument<'py>,
        shape: &[usize],
        elements: Elements,
    ) -> PyResult<Buffer> {
        if let (Device::Cpu, KeyType::I64, &[count]) = (self.framework.device, elements.to, shape)
            && let Some(numbers) = plain_integers(&argument.value, count)
        {
            let address = numbers.as_ptr().expose_provenance();
            self.listed.push(numbers);
            return Ok(Buffer { address, len: count, dtype: KeyType::I64 });
        }
        let array = self.given(&argument, elements)?;
        array.expect_shape(shape)?;
        self.readable(array, elements)
    }

    /// Booleans of the shape `rows`, as bytes.
    pub(crate) fn flags(&mut self, argument: Argument<'py>, rows: &[usize]) -> PyResult<Buffer> {
        let value = self.framework.bytes_of_flags(&argument)?;
        let bytes = self.framework.import(argument.name, value, &[KeyType::U8])?;
        bytes.expect_shape(rows)?;
        self.contiguous(bytes)
    }

    /// An array of the shape `rows`, or one without dimensions for all rows, and whether it is that.
    pub(crate) fn each_or_shared(
        &mut self,
        argument: Argument<'py>,
        rows: &[usize],
        elements: Elements,
    ) -> PyResult<(Buffer, bool)> {
        let array = self.given(&argument, elements)?;
        let is_shared = array.shape.is_empty();
        array.expect_shape(if is_shared { &[] } else { rows })?;
        Ok((self.readable(array, elements)?, is_shared))
    }

    pub(crate) fn mask(
        &mut self,
        (mask, row_map): (Argument<'py>, Option<Argument<'py>>),
        rows: &[usize],
        keys: Masked<'_, 'py>,
    ) -> PyResult<Table> {
        let words = match self.usual_words(&mask, keys)? {
            Some(words) => words,
            None => {
                let made = self.framework.mask_words(&mask.value, keys, row_map.is_some())?;
                if made.is_instance_of::<PyTuple>() {
                    return self.overlapping(made.extract()?, rows);
                }
                self.framework.import(mask.name, made, WORDS)?
            }
        };
        let is_shared = words.shape.len() == 1;
        let row_map = self.row_map(&words, is_shared, row_map, rows)?;
        let width = words.shape.last().copied().unwrap_or(1);
        // A slice of a wider buffer is read in place.
        if let (false, Some(elements), Some(pitch)) = (is_shared, words.buffer, words.pitch()) {
            self.keep(words);
            return Ok(Table { elements, width, pitch: Some(pitch), row_map });
        }
        Ok(Table { elements: self.contiguous(words)?, width, pitch: (!is_shared).then_some(width), row_map })
    }

    /// A mask that needs no step in Python: words of a width that its rows take.
    fn usual_words(&self, mask: &Argument<'py>, keys: Masked<'_, 'py>) -> PyResult<Option<Array<'py>>> {
        let Ok(words) = self.framework.import(mask.name, mask.value.clone(), WORDS) else { return Ok(None) };
        let Some(&width) = words.shape.last() else { return Ok(None) };
        let needed = keys.shape.get(keys.dim).map_or(1, |length| length.div_ceil(32));
        Ok((width == needed || keys.have_begins()?).then_some(words))
    }

    /// The mask that `Overlapping` of `_arguments/shifted.py` describes. A row of it begins at every word.
    fn overlapping(
        &mut self,
        (words, first_words, width): (Object<'py>, Object<'py>, usize),
        rows: &[usize],
    ) -> PyResult<Table> {
        let row_map = self.of_shape(Argument::new("mask", first_words), rows, Elements::INTEGERS)?;
        let elements = self.contiguous(self.framework.import("mask", words, WORDS)?)?;
        Ok(Table { elements, width, pitch: Some(1), row_map: Some(row_map) })
    }

    pub(crate) fn pages(
        &mut self,
        (table, row_map): (Argument<'py>, Option<Argument<'py>>),
        rows: &[usize],
    ) -> PyResult<Table> {
        let table = self.given(&table, Elements::INTEGERS)?;
        let row_map = self.row_map(&table, false, row_map, rows)?;
        let width = table.shape.last().copied().unwrap_or(1);
        Ok(Table { elements: self.contiguous(table)?, width, pitch: Some(width), row_map })
    }

    /// Refuses a `table` whose shape does not go with its row map, or without one with the `rows` of the keys.
    fn row_map(
        &mut self,
        table: &Array<'py>,
        is_shared: bool,
        row_map: Option<Argument<'py>>,
        rows: &[usize],
    ) -> PyResult<Option<Buffer>> {
        match &row_map {
            _ if is_shared => {}
            None => table.expect_shape(&with_last(rows, table.shape.last().copied().unwrap_or(1)))?,
            Some(_) if table.shape.len() == 2 => {}
            Some(map) => {
                let name = table.name;
                let shape = &table.shape;
                let map = map.name;
                let text = format!("{name} has the shape {shape:?}: with {map} it must have two dimensions");
                return Err(PyValueError::new_err(text));
            }
        }
        row_map.map(|map| self.of_shape(map, rows, Elements::INTEGERS)).transpose()
    }
}
