//! Reads the kernel's BTF, which describes its types (Documentation/bpf/btf.rst in the kernel source). Finds
//! the offsets of fields and the types of the arguments of tracepoints.
//!
//! Existing crates either have a copyleft license or do not export the types. This reader indexes only the
//! positions of the types, in about five megabytes of BTF. It limits the time and memory for malformed input.
//! No I/O.

use std::ffi::CStr;
use std::ops::Range;

const MAGIC: u16 = 0xEB9F;
const HEADER_BYTES: usize = 24;
// The positions of fields in the header. That of a section has its offset, followed by its length.
const HEADER_LENGTH_FIELD: usize = 4;
const TYPES_FIELD: usize = 8;
const STRINGS_FIELD: usize = 16;
/// The size of a member of a structure: its name, its type and its offset, with four bytes each.
const MEMBER_BYTES: usize = 12;
/// The size of a parameter of a function: its name and its type, with four bytes each.
const PARAMETER_BYTES: usize = 8;
/// The maximum nesting of unnamed structures. The kernel has three levels.
const MAX_NESTING: u32 = 8;
/// The maximum number of modifiers and type definitions between a reference and its type.
const MAX_CHAIN: u32 = 32;
/// The maximum number of members that are read to find one field. A malformed structure can contain itself.
const MAX_MEMBERS: u32 = 100_000;

// The kinds of types (BTF_KIND_*).
const INT: u8 = 1;
const POINTER: u8 = 2;
const ARRAY: u8 = 3;
const STRUCT: u8 = 4;
const UNION: u8 = 5;
const ENUM: u8 = 6;
const FORWARD: u8 = 7;
const TYPEDEF: u8 = 8;
const VOLATILE: u8 = 9;
const CONST: u8 = 10;
const RESTRICT: u8 = 11;
const FUNCTION: u8 = 12;
const FUNCTION_PROTO: u8 = 13;
const VARIABLE: u8 = 14;
const DATA_SECTION: u8 = 15;
const FLOAT: u8 = 16;
const DECL_TAG: u8 = 17;
const TYPE_TAG: u8 = 18;
const ENUM64: u8 = 19;

/// Why the BTF cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BtfError {
    /// It does not follow the format.
    #[error("it is malformed at byte {0}")]
    Malformed(usize),
    /// It contains types of a kind that this reader does not know.
    #[error("it has types of the unknown kind {0}")]
    UnknownKind(u8),
    /// The structure has no such field.
    #[error("it has no field {structure}.{field}")]
    NoField {
        /// The structure.
        structure: &'static str,
        /// Its field.
        field: &'static str,
    },
    /// The kernel has no such tracepoint.
    #[error("it has no tracepoint {0}")]
    NoTracepoint(&'static str),
}

/// The type of an argument of a tracepoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Argument<'a> {
    /// A pointer to the structure of this name.
    Structure(&'a str),
    /// A pointer to anything else.
    Pointer,
    /// Not a pointer.
    Value,
}

/// The BTF of a kernel.
pub struct Btf<'a> {
    bytes: &'a [u8],
    strings: &'a [u8],
    /// The position of each type. The first type has the ID 1.
    positions: Vec<u32>,
    /// The few types that are searched by name.
    searched: Vec<SearchedType>,
}

/// A structure or a type definition.
struct SearchedType {
    kind: u8,
    /// The offset of the name.
    name: u32,
    position: u32,
}

/// The header of a type.
#[derive(Clone, Copy)]
struct Type {
    name: u32,
    kind: u8,
    /// The number of members or parameters.
    count: u32,
    /// Whether the offsets of the members also contain the width of bit fields.
    has_bit_fields: bool,
    /// The type that a pointer, modifier or type definition refers to.
    target: u32,
    /// The position after the header.
    rest: usize,
}

impl Type {
    /// The size of the data between this header and the next type.
    fn data_bytes(&self) -> Result<usize, BtfError> {
        let count = self.count as usize;
        match self.kind {
            INT | VARIABLE | DECL_TAG => Ok(4),
            ARRAY => Ok(12),
            STRUCT | UNION | DATA_SECTION | ENUM64 => Ok(count * 12),
            ENUM | FUNCTION_PROTO => Ok(count * 8),
            POINTER | FORWARD | TYPEDEF | VOLATILE | CONST | RESTRICT | FUNCTION | FLOAT | TYPE_TAG => Ok(0),
            unknown => Err(BtfError::UnknownKind(unknown)),
        }
    }
}

impl<'a> Btf<'a> {
    /// Indexes the types.
    ///
    /// # Errors
    /// The bytes do not follow the format.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BtfError> {
        if !bytes.starts_with(&MAGIC.to_ne_bytes()) {
            return Err(BtfError::Malformed(0));
        }
        let header_bytes = u32_at(bytes, HEADER_LENGTH_FIELD)? as usize;
        if header_bytes < HEADER_BYTES {
            return Err(BtfError::Malformed(HEADER_LENGTH_FIELD));
        }
        let types = section(bytes, header_bytes, TYPES_FIELD)?;
        let strings = &bytes[section(bytes, header_bytes, STRINGS_FIELD)?];

        let mut btf =
            Self { bytes: &bytes[..types.end], strings, positions: Vec::new(), searched: Vec::new() };
        let mut at = types.start;
        while at < types.end {
            let found = btf.type_at(at)?;
            let position = u32::try_from(at).map_err(|_| BtfError::Malformed(at))?;
            btf.positions.push(position);
            if matches!(found.kind, STRUCT | TYPEDEF) {
                btf.searched.push(SearchedType { kind: found.kind, name: found.name, position });
            }
            at = found.rest + found.data_bytes()?;
        }

        // The last type must end with the section.
        if at != types.end {
            return Err(BtfError::Malformed(at));
        }
        Ok(btf)
    }

    /// Returns the byte offset of a field in a structure. Also finds fields of unnamed structures in it.
    ///
    /// # Errors
    /// There is no such field, or it does not begin at a whole byte.
    pub fn offset(&self, structure: &'static str, field: &'static str) -> Result<u32, BtfError> {
        let no_field = BtfError::NoField { structure, field };
        let mut budget = MAX_MEMBERS;
        // Several structures can have this name, if they are private to source files.
        for position in self.named(structure, STRUCT) {
            let found = self.type_at(position)?;
            if let Some(bits) = self.find(found, field, 0, &mut budget)? {
                return if bits % 8 == 0 { Ok(bits / 8) } else { Err(no_field) };
            }
        }
        Err(no_field)
    }

    /// Returns the types of a tracepoint's arguments.
    ///
    /// # Errors
    /// The kernel has no such tracepoint.
    pub fn arguments(&self, tracepoint: &'static str) -> Result<Vec<Argument<'a>>, BtfError> {
        let none = || BtfError::NoTracepoint(tracepoint);
        // The kernel defines `typedef void (*btf_trace_NAME)(void *, ARGUMENTS)` for each.
        let name = format!("btf_trace_{tracepoint}");
        let definition = self.named(&name, TYPEDEF).next().ok_or_else(none)?;
        let pointer = self.resolve(self.type_at(definition)?.target)?.ok_or_else(none)?;
        let function = self.resolve(pointer.target)?.ok_or_else(none)?;
        if pointer.kind != POINTER || function.kind != FUNCTION_PROTO {
            return Err(none());
        }

        // Skip the first parameter, the `void *`. A parameter is two `u32`s: the position of its name, and
        // its type.
        (1..function.count as usize)
            .map(|index| {
                let parameter = function.rest + index * PARAMETER_BYTES;
                let type_id = u32_at(self.bytes, parameter + 4)?;
                self.argument(type_id)
            })
            .collect()
    }

    fn argument(&self, id: u32) -> Result<Argument<'a>, BtfError> {
        let Some(found) = self.resolve(id)? else { return Ok(Argument::Value) };
        if found.kind != POINTER {
            return Ok(Argument::Value);
        }
        Ok(match self.resolve(found.target)? {
            Some(target) if target.kind == STRUCT => Argument::Structure(self.name_at(target.name)),
            _ => Argument::Pointer,
        })
    }

    /// Returns the positions of the types with this name and kind.
    fn named(&self, name: &str, kind: u8) -> impl Iterator<Item = usize> {
        self.searched
            .iter()
            .filter(move |searched| searched.kind == kind && self.name_at(searched.name) == name)
            .map(|searched| searched.position as usize)
    }

    /// Returns the bit offset of a field in a structure, or in an unnamed structure or union in it. `nesting`
    /// is the depth of the recursion.
    ///
    /// Each member that is read takes one from `budget`. Returns `None` if there is no such field, or if the
    /// budget is used up.
    fn find(
        &self,
        structure: Type,
        field: &str,
        nesting: u32,
        budget: &mut u32,
    ) -> Result<Option<u32>, BtfError> {
        for index in 0..structure.count as usize {
            let Some(left) = budget.checked_sub(1) else { return Ok(None) };
            *budget = left;

            // A member is three `u32`s: the position of its name (0 if it has none), its type and its bit
            // offset.
            let member = structure.rest + index * MEMBER_BYTES;
            let name = u32_at(self.bytes, member)?;
            let mut offset = u32_at(self.bytes, member + 8)?;
            if structure.has_bit_fields {
                // The highest byte is the width.
                offset &= 0x00FF_FFFF;
            }
            if name != 0 {
                if self.name_at(name) == field {
                    return Ok(Some(offset));
                }
                continue;
            }

            // The member has no name, so the field can be in it.
            let type_id = u32_at(self.bytes, member + 4)?;
            let Some(inner) = self.resolve(type_id)? else { continue };
            let is_searchable = matches!(inner.kind, STRUCT | UNION) && nesting < MAX_NESTING;
            if is_searchable && let Some(found) = self.find(inner, field, nesting + 1, budget)? {
                return Ok(offset.checked_add(found));
            }
        }
        Ok(None)
    }

    /// Follows modifiers and type definitions. `None` for `void`.
    fn resolve(&self, mut id: u32) -> Result<Option<Type>, BtfError> {
        for _ in 0..MAX_CHAIN {
            let Some(index) = (id as usize).checked_sub(1) else { return Ok(None) };
            let position = *self.positions.get(index).ok_or(BtfError::Malformed(self.bytes.len()))?;
            let found = self.type_at(position as usize)?;
            if !matches!(found.kind, TYPEDEF | VOLATILE | CONST | RESTRICT | TYPE_TAG) {
                return Ok(Some(found));
            }
            id = found.target;
        }
        Err(BtfError::Malformed(self.bytes.len()))
    }

    fn type_at(&self, at: usize) -> Result<Type, BtfError> {
        let info = u32_at(self.bytes, at + 4)?;
        Ok(Type {
            name: u32_at(self.bytes, at)?,
            kind: (info >> 24 & 0x1F) as u8,
            count: info & 0xFFFF,
            has_bit_fields: info >> 31 == 1,
            target: u32_at(self.bytes, at + 8)?,
            rest: at + 12,
        })
    }

    /// Returns the name at this offset. Empty if there is none.
    fn name_at(&self, offset: u32) -> &'a str {
        let rest = self.strings.get(offset as usize..).unwrap_or_default();
        CStr::from_bytes_until_nul(rest).ok().and_then(|name| name.to_str().ok()).unwrap_or_default()
    }
}

/// Returns where a section is. The header has its offset, from the end of the header, and its length at
/// `field`.
fn section(bytes: &[u8], header_bytes: usize, field: usize) -> Result<Range<usize>, BtfError> {
    let offset = u32_at(bytes, field)? as usize;
    let start = header_bytes.checked_add(offset).ok_or(BtfError::Malformed(field))?;
    let length = u32_at(bytes, field + 4)? as usize;
    match start.checked_add(length) {
        Some(end) if end <= bytes.len() => Ok(start..end),
        _ => Err(BtfError::Malformed(field)),
    }
}

fn u32_at(bytes: &[u8], at: usize) -> Result<u32, BtfError> {
    let found = bytes.get(at..).and_then(|rest| rest.first_chunk());
    found.map(|chunk| u32::from_ne_bytes(*chunk)).ok_or(BtfError::Malformed(at))
}

#[cfg(test)]
mod tests;
