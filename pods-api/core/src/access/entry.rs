//! An entry: a file that says what the pods of one service account may do. No I/O.
//!
//! ```yaml
//! serviceAccount: monitoring/agent
//! methods: [watch, metadata]
//! namespaces: [shop, web]
//! ```
//!
//! An entry has the same options as a rule. Parsing never fails: a file with a mistake is an entry that denies
//! its account.

use std::fmt;
use std::sync::Arc;

use pods_api_wire::{TreeNode, Value, YamlEvents, decode_yaml_text, parse_yaml};
use serde_saphyr::granit_parser::Event;

use super::account::AccountName;
use super::grant::{Grant, Operation};
use super::options::GrantOptions;
use super::rule::Subject;

/// The profile of an entry that names none, and of each rule that an error recommends.
pub(crate) const DEFAULT_PROFILE: &str = "redacted";

/// The keys with a list, each of which is an option of a rule.
const LISTS: [&str; 4] = ["methods", "namespaces", "fields", "resources"];

const OTHER_KEYS: [&str; 4] = ["serviceAccount", "profile", "enabled", "name"];

/// The endings of a file's name that are no part of the entry's name.
const EXTENSIONS: [&str; 3] = [".yaml", ".yml", ".json"];

/// An entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub name: Box<str>,
    /// `None` if the file does not name a valid one.
    pub account: Option<AccountName>,
    pub effect: EntryEffect,
}

/// What an entry does to the pods of its account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryEffect {
    Admits(Arc<Grant>),
    /// It has `enabled: false`, and denies them.
    Disabled,
    /// It has this fault, and denies them.
    Invalid(String),
}

impl Entry {
    /// Reads the content of the file with the name `file`, in YAML or JSON.
    pub(super) fn parse(file: &str, content: &[u8]) -> Self {
        let tree = match parse_yaml(content) {
            Ok(tree) => tree,
            Err(error) => return Self::unreadable(file, error.to_string()),
        };

        // The name and the account count whatever else is wrong, so that the denial finds its account.
        let name = tree.get("name").and_then(TreeNode::as_str).unwrap_or(name_of_file(file));
        let account = account(&tree);
        let effect = check_keys(&tree).and_then(|()| {
            require_one_document(content)?;
            effect(&tree, &account.clone()?)
        });
        Self { name: name.into(), account: account.ok(), effect: effect.unwrap_or_else(EntryEffect::Invalid) }
    }

    /// Creates the entry for a file of which only the name is known.
    pub(super) fn unreadable(file: &str, fault: String) -> Self {
        Self { name: name_of_file(file).into(), account: None, effect: EntryEffect::Invalid(fault) }
    }

    pub fn is_invalid(&self) -> bool {
        matches!(self.effect, EntryEffect::Invalid(_))
    }
}

impl fmt::Display for Entry {
    /// Says what the entry does, for denials, the log and `doctor`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, account, effect } = self;
        let denied = account.as_ref().map_or_else(|| "nobody".to_owned(), ToString::to_string);
        match effect {
            EntryEffect::Admits(grant) => write!(f, "the entry {name:?} admits {}", grant.rule),
            EntryEffect::Disabled => write!(f, "the entry {name:?} has enabled: false, and denies {denied}"),
            EntryEffect::Invalid(fault) => {
                write!(f, "the entry {name:?} is invalid, and denies {denied}: {fault}")
            }
        }
    }
}

fn name_of_file(file: &str) -> &str {
    EXTENSIONS.into_iter().find_map(|extension| file.strip_suffix(extension)).unwrap_or(file)
}

fn fault_at(node: &TreeNode, reason: impl fmt::Display) -> String {
    format!("line {}: {reason}", node.line)
}

fn account(tree: &TreeNode) -> Result<AccountName, String> {
    let node = tree.get("serviceAccount").ok_or("the key serviceAccount is missing")?;
    let account = node.as_str().and_then(|text| text.parse().ok());
    account.ok_or_else(|| fault_at(node, format_args!("serviceAccount {node} is not NAMESPACE/NAME")))
}

/// Rejects unknown and repeated keys, because ignoring one could drop a restriction.
fn check_keys(tree: &TreeNode) -> Result<(), String> {
    let Value::Object(members) = &tree.value else {
        // A no-break space after each colon, or a comment of another language, turns the file into one string.
        let reason = "the file has no keys; write serviceAccount: NAMESPACE/NAME, with an ordinary space after \
                      the colon, and begin comments with #";
        return Err(fault_at(tree, reason));
    };
    for (position, member) in members.iter().enumerate() {
        let key = &*member.key;
        if !LISTS.contains(&key) && !OTHER_KEYS.contains(&key) {
            let keys = [OTHER_KEYS, LISTS].concat().join(", ");
            return Err(fault_at(&member.value, format_args!("unknown key {key:?}; the keys are {keys}")));
        }
        if members[..position].iter().any(|earlier| earlier.key == member.key) {
            return Err(fault_at(&member.value, format_args!("the key {key} is given twice")));
        }
    }
    Ok(())
}

/// Rejects what follows the first document, which is the only one that [`parse_yaml`] reads.
fn require_one_document(content: &[u8]) -> Result<(), String> {
    let text = decode_yaml_text(content).map_err(|error| error.to_string())?;
    let events = YamlEvents::new(&text);
    for event in events.skip_while(|event| !matches!(event, Ok((Event::DocumentEnd, _)) | Err(_))) {
        let line = match event {
            Ok((Event::DocumentStart(..) | Event::DocumentEnd | Event::StreamEnd, _)) => continue,
            // A file can end with `---`.
            Ok((Event::Scalar(text, ..), _)) if text.is_empty() => continue,
            Ok((_, span)) => span.start.line(),
            Err(error) => error.marker().line(),
        };
        return Err(format!("line {line}: the entry has ended here; give each entry a file of its own"));
    }
    Ok(())
}

fn effect(tree: &TreeNode, account: &AccountName) -> Result<EntryEffect, String> {
    match tree.get("enabled") {
        None | Some(TreeNode { value: Value::Bool(true), .. }) => {}
        Some(TreeNode { value: Value::Bool(false), .. }) => return Ok(EntryEffect::Disabled),
        Some(node) => return Err(fault_at(node, "enabled must be true or false, without quotes")),
    }

    let mut options = GrantOptions::default();
    let mut description = Subject::ServiceAccount(account.clone()).to_string();
    if tree.get("methods").is_none() {
        options.methods = Some(Operation::ALL.into());
        description += &format!(",methods={}", Operation::ALL.map(Operation::as_str).join("+"));
    }
    for key in LISTS {
        if let Some(values) = list(tree, key)? {
            description += &add_option(&mut options, key, values)?;
        }
    }
    match tree.get("profile") {
        None => description += &add_option(&mut options, "profile", &[TreeNode::string(DEFAULT_PROFILE)])?,
        Some(node) if node.as_str() == Some("") => {}
        Some(node) => description += &add_option(&mut options, "profile", std::slice::from_ref(node))?,
    }
    Ok(EntryEffect::Admits(Arc::new(options.into_grant(&description)?)))
}

/// Returns the values of a list. `None` if the entry does not have it.
fn list<'a>(tree: &'a TreeNode, key: &str) -> Result<Option<&'a [TreeNode]>, String> {
    let members = tree.distinct_members();
    let Some(node) = members.iter().find(|member| &*member.key == key).map(|member| &member.value) else {
        return Ok(None);
    };
    match node.items() {
        // Without `resources`, an entry grants less. Without any other list, it grants more, so such a key
        // whose last value was commented out must not count as missing.
        [] if key == "resources" && node.value == Value::Null => Ok(None),
        [] => Err(fault_at(node, format_args!("{key} must be a list with values, as in [a, b]"))),
        values => Ok(Some(values)),
    }
}

/// Adds each value alone, so that an error has its line. Returns the option as a rule would have it.
fn add_option(options: &mut GrantOptions, key: &str, values: &[TreeNode]) -> Result<String, String> {
    let mut texts = Vec::new();
    for node in values {
        let Some(text) = node.as_str() else {
            return Err(fault_at(node, format_args!("{key}: {node} is no string; put it in quotes")));
        };
        options.add(key, text).map_err(|reason| fault_at(node, format_args!("{key}: {reason}")))?;
        texts.push(text);
    }
    Ok(format!(",{key}={}", texts.join("+")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCOUNT: &str = "serviceAccount: shop/web\n";

    fn described(text: &str) -> String {
        Entry::parse("agent.yaml", text.as_bytes()).to_string()
    }

    #[test]
    fn entry_becomes_a_rule_with_the_default_profile() {
        let all = "methods=list+get+watch+lookup+metadata";
        for (rest, options) in [
            ("", format!("{all},profile=redacted")),
            ("profile:\nresources: null\nenabled: true\n---\n", format!("{all},profile=redacted")),
            ("profile: no-env", format!("{all},profile=no-env")),
            ("profile: ''", all.to_owned()),
            ("resources: [namespaces, nodes]", format!("{all},resources=namespaces+nodes,profile=redacted")),
            (
                "fields: [metadata, status.phase]\nnamespaces: [a, '1']\nmethods: [watch]",
                "methods=watch,namespaces=a+1,fields=metadata+status.phase,profile=redacted".to_owned(),
            ),
        ] {
            let expected = format!("the entry \"agent\" admits serviceaccount=shop/web,{options}");
            assert_eq!(described(&format!("{ACCOUNT}{rest}")), expected);
        }
    }

    #[test]
    fn description_for_the_libraries_is_a_rule_with_the_same_grant() {
        let text = format!(
            "{ACCOUNT}fields: ['metadata, spec', status.phase]\nnamespaces: [a, b]\nresources: [nodes]"
        );
        let EntryEffect::Admits(grant) = Entry::parse("agent", text.as_bytes()).effect else { panic!() };
        assert_eq!(grant.rule.parse::<crate::access::Rule>().unwrap().grant, grant);
    }

    #[test]
    fn json_and_the_files_of_windows_give_the_same_entry() {
        let expected = Entry::parse("agent", b"serviceAccount: shop/web\nmethods: [get]");
        let windows = "\u{feff}serviceAccount: shop/web\r\nmethods:\r\n- get\r\n";
        let utf16: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let json = "{\n\t\"serviceAccount\":\"shop/web\",\n\t\"methods\":[\"get\"],\"name\":\"agent\"\n}\n";
        for (file, content) in
            [("agent.yml", windows.as_bytes()), ("agent.yaml", &utf16), ("1.json", json.as_bytes())]
        {
            assert_eq!(Entry::parse(file, content), expected, "{file}");
        }
    }

    #[test]
    fn mistake_denies_the_account_and_is_named() {
        for (rest, fault) in [
            ("fields:\n- metadata\n- status.podIps", "line 4: fields: "),
            ("namespace: [shop]", "line 2: unknown key \"namespace\"; the keys are serviceAccount, "),
            ("namespaces: [a]\nnamespaces: [b]", "line 3: the key namespaces is given twice"),
            ("namespaces: shop", "line 2: namespaces must be a list"),
            ("namespaces: []", "line 2: namespaces must be a list"),
            ("namespaces:\n#  - shop", "line 2: namespaces must be a list"),
            ("fields: null", "line 2: fields must be a list"),
            ("methods: ~", "line 2: methods must be a list"),
            ("namespaces: [010]", "line 2: namespaces: 8 is no string"),
            ("namespaces: ['a,b']", "line 2: namespaces: \"a,b\" is not the name of a namespace"),
            ("fields: ['spec,resources=nodes']", "line 2: fields: "),
            ("fields: ['metadata.labels.`a']", "line 2: fields: "),
            ("methods: [put]", "line 2: methods: \"put\" is none of"),
            ("resources: [pods]", "line 2: resources: "),
            ("profile: none", "line 2: profile: "),
            ("enabled: 'false'", "line 2: enabled must be true or false"),
            ("---\nserviceAccount: shop/db", "line 3: the entry has ended here"),
        ] {
            let described = described(&format!("{ACCOUNT}{rest}"));
            let expected = format!("the entry \"agent\" is invalid, and denies shop/web: {fault}");
            assert!(described.starts_with(&expected), "{described}");
        }
    }

    #[test]
    fn file_without_a_valid_account_names_none() {
        for (text, fault) in [
            ("", "the file has no document"),
            ("{}", "the key serviceAccount is missing"),
            ("serviceaccount: shop/web", "unknown key \"serviceaccount\""),
            ("serviceAccount: web", "\"web\" is not NAMESPACE/NAME"),
            ("serviceAccount: shop/web,profile=", "is not NAMESPACE/NAME"),
            ("- serviceAccount: shop/web", "the file has no keys"),
            ("serviceAccount:\u{a0}shop/web", "with an ordinary space"),
            ("serviceAccount: shop/web\nmethods: [get", "line "),
        ] {
            let described = described(text);
            assert!(described.contains("denies nobody") && described.contains(fault), "{described}");
        }
    }

    #[test]
    fn entry_can_be_turned_off_whatever_its_options_are() {
        let described = described(&format!("{ACCOUNT}enabled: false\nmethods: [put]\nname: a b"));
        assert_eq!(described, "the entry \"a b\" has enabled: false, and denies shop/web");
    }
}
