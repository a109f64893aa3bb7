//! The syntax of names and values in a pod.

use pods_api_wire::names::{is_dns_label, is_dns_subdomain, is_label_value, is_qualified_name};

/// A check of a text.
#[derive(Clone, Copy)]
pub(super) struct Syntax {
    pub(super) is_valid: fn(&str) -> bool,
    /// Describes the valid texts in an error message.
    pub(super) expected: &'static str,
}

/// The name of a container, volume or namespace: an RFC 1123 label.
pub(super) const DNS_LABEL: Syntax = Syntax {
    is_valid: is_dns_label,
    expected: "at most 63 lower case letters, digits and '-', with a letter or digit at both ends",
};

/// The name of a pod: an RFC 1123 subdomain.
pub(super) const DNS_SUBDOMAIN: Syntax = Syntax {
    is_valid: is_dns_subdomain,
    expected: "at most 253 lower case letters, digits, '-' and '.', each part with a letter or digit at both ends",
};

/// The key of a label or annotation, or the name of a resource.
pub(super) const QUALIFIED_NAME: Syntax = Syntax {
    is_valid: is_qualified_name,
    expected: "a name of at most 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends, \
               after an optional DNS name and '/'",
};

/// The value of a label.
pub(super) const LABEL_VALUE: Syntax = Syntax {
    is_valid: is_label_value,
    expected: "at most 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends",
};

/// The name of a container port (RFC 6335 section 5.1).
pub(super) const PORT_NAME: Syntax = Syntax {
    is_valid: is_port_name,
    expected: "at most 15 lower case letters, digits and single '-', at least one letter, no '-' at the ends",
};

/// The name of an environment variable. Old kubelets allow fewer characters.
pub(super) const VARIABLE_NAME: Syntax =
    Syntax { is_valid: is_variable_name, expected: "one or more printable ASCII characters other than '='" };

fn is_port_name(text: &str) -> bool {
    let has_letter = text.bytes().any(|byte| byte.is_ascii_lowercase());
    is_dns_label(text) && text.len() <= 15 && has_letter && !text.contains("--")
}

fn is_variable_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'=')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_ports_and_variables_are_checked() {
        for name in ["http", "a1", "a-b"] {
            assert!(is_port_name(name), "{name:?}");
        }
        for name in ["", "80", "-a", "a-", "a--b", "Http", "abcdefghijklmnop"] {
            assert!(!is_port_name(name), "{name:?}");
        }
        for name in ["PATH", "a.b", "1", "with space"] {
            assert!(is_variable_name(name), "{name:?}");
        }
        for name in ["", "a=b", "a\0", "é"] {
            assert!(!is_variable_name(name), "{name:?}");
        }
    }
}
