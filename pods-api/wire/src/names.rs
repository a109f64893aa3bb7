//! Checks the syntax of names, like apimachinery's `pkg/util/validation`.

/// Whether the text is an RFC 1123 label of at most 63 characters, such as the name of a namespace.
pub fn is_dns_label(text: &str) -> bool {
    text.len() <= 63 && is_lower_case_label(text)
}

/// Whether the text is an RFC 1123 subdomain, such as the name of a pod or a node. Its labels can have more
/// than 63 characters.
pub fn is_dns_subdomain(text: &str) -> bool {
    text.len() <= 253 && text.split('.').all(is_lower_case_label)
}

/// Whether the text is the key of a label or annotation, or the name of a resource. It is a name with an
/// optional prefix, such as `app` or `example.com/app`.
pub fn is_qualified_name(text: &str) -> bool {
    let (prefix, name) = text.split_once('/').map_or((None, text), |(prefix, name)| (Some(prefix), name));
    prefix.is_none_or(is_dns_subdomain) && !name.is_empty() && is_label_value(name)
}

/// Whether the text is the value of a label. It can be empty.
pub fn is_label_value(text: &str) -> bool {
    let is_edge = |byte: Option<&u8>| byte.is_none_or(u8::is_ascii_alphanumeric);
    text.len() <= 63
        && is_edge(text.as_bytes().first())
        && is_edge(text.as_bytes().last())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

fn is_lower_case_label(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(is_valid: fn(&str) -> bool, valid: &[&str], invalid: &[&str]) {
        for text in valid {
            assert!(is_valid(text), "{text:?} should be valid");
        }
        for text in invalid {
            assert!(!is_valid(text), "{text:?} should be invalid");
        }
    }

    #[test]
    fn dns_names_have_lower_case_labels() {
        let (long, longer) = ("a".repeat(63), "a".repeat(64));
        check(is_dns_label, &["a", "a-1", "1", &long], &["", "-a", "a-", "A", "a.b", "a_b", "é", &longer]);
        let longest = format!("{}.{}", "a".repeat(126), "b".repeat(126));
        check(
            is_dns_subdomain,
            &["a", "a.b-c.d", &longer, &longest],
            &["", ".a", "a.", "a..b", "-a", "a_b", "A", "a\0", &(longest.clone() + "c")],
        );
    }

    #[test]
    fn keys_and_values_of_labels_are_checked() {
        check(
            is_qualified_name,
            &["a", "A_b.c-d", "k8s.io/Name", "1"],
            &["", "/a", "a/", "A.io/a", "a/b/c", "-a", "a b"],
        );
        check(is_label_value, &["", "v1.2_3-X"], &["-", "a b", "a/b", &"a".repeat(64)]);
    }
}
