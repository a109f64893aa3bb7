//! Entries of the map `pods_cgroups`: the pod of each cgroup.

use core::ffi::CStr;
use core::mem::size_of;

/// Version of [`CgroupEntry`]. It changes when an existing field changes. New fields at the end do not change
/// it: readers detect them by the map's value size.
pub const ENTRY_VERSION: u32 = 1;

/// Flag in [`CgroupEntry::flags`]: `namespace` and `name` are set. The UID comes from the cgroup's path and
/// is known immediately; namespace and name are known once a source reports the pod.
pub const FLAG_NAMED: u32 = 1 << 0;
/// Flag in [`CgroupEntry::flags`]: the cgroup belongs to a container, and `container_id` is set.
pub const FLAG_CONTAINER: u32 = 1 << 1;

/// An entry of the map `pods_cgroups`: the pod, and the container if any, that a cgroup belongs to.
///
/// Texts are UTF-8. NUL bytes, at least one, fill the rest of each field.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CgroupEntry {
    /// [`ENTRY_VERSION`]
    pub version: u32,
    /// `FLAG_*`
    pub flags: u32,
    /// UID of the pod, as in its metadata.
    pub pod_uid: [u8; 64],
    /// ID of the container without the runtime's scheme. Empty if the cgroup is that of the pod.
    pub container_id: [u8; 72],
    /// Namespace of the pod. Empty without [`FLAG_NAMED`].
    pub namespace: [u8; 64],
    /// Name of the pod. Empty without [`FLAG_NAMED`].
    pub name: [u8; 256],
}

/// A text does not fit into the field of this name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryTooLong(pub &'static str);

impl CgroupEntry {
    /// Creates an entry and sets the flags of the given fields. `name` is the pod's namespace and name.
    ///
    /// # Errors
    /// When a text is too long or contains a NUL. Texts within Kubernetes' limits always fit.
    pub fn new(
        pod_uid: &str,
        container_id: Option<&str>,
        name: Option<(&str, &str)>,
    ) -> Result<Self, EntryTooLong> {
        let (namespace, pod_name) = name.unwrap_or_default();
        let named = if name.is_some() { FLAG_NAMED } else { 0 };
        let container = if container_id.is_some() { FLAG_CONTAINER } else { 0 };
        Ok(Self {
            version: ENTRY_VERSION,
            flags: named | container,
            pod_uid: padded(pod_uid, "pod_uid")?,
            container_id: padded(container_id.unwrap_or_default(), "container_id")?,
            namespace: padded(namespace, "namespace")?,
            name: padded(pod_name, "name")?,
        })
    }

    /// Whether this is the same entry as `other`, which lacks the pod's name.
    pub fn is_with_name(&self, other: &Self) -> bool {
        *self != *other
            && Self { flags: self.flags & !FLAG_NAMED, namespace: [0; 64], name: [0; 256], ..*self } == *other
    }
}

impl core::fmt::Debug for CgroupEntry {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("CgroupEntry")
            .field("version", &self.version)
            .field("flags", &self.flags)
            .field("pod_uid", &until_nul(&self.pod_uid))
            .field("container_id", &until_nul(&self.container_id))
            .field("namespace", &until_nul(&self.namespace))
            .field("name", &until_nul(&self.name))
            .finish()
    }
}

/// Returns the text of a field, or an empty one if it is not UTF-8.
fn until_nul(field: &[u8]) -> &str {
    CStr::from_bytes_until_nul(field).ok().and_then(|text| text.to_str().ok()).unwrap_or_default()
}

/// Fills the rest of a field with NUL bytes.
fn padded<const N: usize>(value: &str, field: &'static str) -> Result<[u8; N], EntryTooLong> {
    let mut bytes = [0; N];
    // One byte must remain for the NUL.
    if value.len() >= N || value.contains('\0') {
        return Err(EntryTooLong(field));
    }
    bytes[..value.len()].copy_from_slice(value.as_bytes());
    Ok(bytes)
}

// Without padding, the size is the sum of the fields.
const _: () = assert!(size_of::<CgroupEntry>() == 4 + 4 + 64 + 72 + 64 + 256);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_show_which_fields_are_set() {
        let flags = |container, name| CgroupEntry::new("uid", container, name).unwrap().flags;
        assert_eq!(flags(None, None), 0);
        assert_eq!(flags(Some("abc"), None), FLAG_CONTAINER);
        assert_eq!(flags(Some("abc"), Some(("ns", "pod"))), FLAG_CONTAINER | FLAG_NAMED);
    }

    #[test]
    fn longest_names_of_kubernetes_fit() {
        let entry = CgroupEntry::new(
            core::str::from_utf8(&[b'u'; 63]).unwrap(),
            Some(core::str::from_utf8(&[b'c'; 64]).unwrap()),
            Some((core::str::from_utf8(&[b'n'; 63]).unwrap(), core::str::from_utf8(&[b'p'; 253]).unwrap())),
        )
        .unwrap();
        for (field, length) in
            [(&entry.pod_uid[..], 63), (&entry.container_id, 64), (&entry.namespace, 63), (&entry.name, 253)]
        {
            assert_eq!(until_nul(field).len(), length);
        }
    }

    #[test]
    fn text_that_does_not_fit_is_rejected_with_the_name_of_its_field() {
        let long = core::str::from_utf8(&[b'x'; 64]).unwrap();
        assert_eq!(CgroupEntry::new(long, None, None), Err(EntryTooLong("pod_uid")));
        assert_eq!(CgroupEntry::new("uid", None, Some((long, "pod"))), Err(EntryTooLong("namespace")));
        assert_eq!(CgroupEntry::new("a\0b", None, None), Err(EntryTooLong("pod_uid")));
    }
}
