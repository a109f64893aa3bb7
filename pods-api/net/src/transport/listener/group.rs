//! The group whose members may connect.

use std::path::Path;
use std::str::FromStr;

use rustix::fs::Gid;

use super::BindError;

/// A group, by number or by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SocketGroup {
    /// A group ID.
    Id(u32),
    /// A name in /etc/group.
    Name(String),
}

impl FromStr for SocketGroup {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(text.parse().map_or_else(|_| Self::Name(text.to_owned()), Self::Id))
    }
}

impl SocketGroup {
    /// Finds the group's ID. Reads only /etc/group, because a static binary cannot use the name services of
    /// the C library.
    ///
    /// # Errors
    /// /etc/group does not have the name, or cannot be read.
    pub fn resolve(&self) -> Result<Gid, BindError> {
        let name = match self {
            Self::Id(id) => return Ok(Gid::from_raw(*id)),
            Self::Name(name) => name,
        };
        let path = Path::new("/etc/group");
        let table = match std::fs::read_to_string(path) {
            Ok(table) => table,
            // The container image has no groups.
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(cause) => return Err(BindError::Io { action: "read", path: path.into(), cause }),
        };
        find(&table, name).ok_or_else(|| BindError::UnknownGroup { name: name.clone() })
    }
}

/// Finds a group in the text of a group(5) file.
fn find(table: &str, name: &str) -> Option<Gid> {
    table.lines().find_map(|line| {
        // A line is `name:password:ID:members`.
        let mut fields = line.split(':');
        if fields.next() != Some(name) {
            return None;
        }
        let id = fields.nth(1)?.parse().ok()?;
        Some(Gid::from_raw(id))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_is_a_group_id_and_other_text_is_a_name() {
        assert_eq!("27".parse(), Ok(SocketGroup::Id(27)));
        assert_eq!("adm".parse(), Ok(SocketGroup::Name("adm".into())));
    }

    #[test]
    fn only_the_complete_name_matches() {
        let table = "root:x:0:\nadmin:x:7:a,b\nadm:x:4:\nbroken:x\n";
        assert_eq!(find(table, "adm").map(Gid::as_raw), Some(4));
        assert_eq!(find(table, "broken"), None);
        assert_eq!(find(table, "ad"), None);
    }

    #[test]
    fn error_for_an_unknown_name_names_the_option() {
        let error = SocketGroup::Name("no-such-group".into()).resolve().unwrap_err();
        assert!(error.to_string().contains("--socket-group"), "{error}");
    }
}
