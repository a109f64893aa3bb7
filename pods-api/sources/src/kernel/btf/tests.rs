use proptest::prelude::*;

use super::*;

/// Writes BTF like a compiler.
struct BtfWriter {
    types: Vec<u8>,
    strings: Vec<u8>,
    count: u32,
}

impl BtfWriter {
    fn new() -> Self {
        Self { types: Vec::new(), strings: vec![0], count: 0 }
    }

    fn name(&mut self, name: &str) -> u32 {
        if name.is_empty() {
            return 0;
        }
        let at = self.strings.len() as u32;
        self.strings.extend(name.as_bytes());
        self.strings.push(0);
        at
    }

    /// Adds a type. `rest` are the 32-bit words after its header.
    fn add(&mut self, name: &str, kind: u8, count: u32, target: u32, rest: &[u32]) -> u32 {
        let name = self.name(name);
        for word in [name, u32::from(kind) << 24 | count, target].iter().chain(rest) {
            self.types.extend(word.to_ne_bytes());
        }
        self.count += 1;
        self.count
    }

    /// Adds a structure. The members have a name, a type and a bit offset.
    fn structure(&mut self, name: &str, members: &[(&str, u32, u32)]) -> u32 {
        let mut rest = Vec::new();
        for (member, kind, offset) in members {
            rest.extend([self.name(member), *kind, *offset]);
        }
        self.add(name, STRUCT, members.len() as u32, 64, &rest)
    }

    fn tracepoint(&mut self, name: &str, arguments: &[u32]) {
        let rest: Vec<u32> = [0].iter().chain(arguments).flat_map(|kind| [0, *kind]).collect();
        let function = self.add("", FUNCTION_PROTO, arguments.len() as u32 + 1, 0, &rest);
        let pointer = self.add("", POINTER, 0, function, &[]);
        self.add(&format!("btf_trace_{name}"), TYPEDEF, 0, pointer, &[]);
    }

    fn finish(self) -> Vec<u8> {
        let mut bytes = MAGIC.to_ne_bytes().to_vec();
        bytes.extend([1, 0]);
        let types = self.types.len() as u32;
        for word in [HEADER_BYTES as u32, 0, types, types, self.strings.len() as u32] {
            bytes.extend(word.to_ne_bytes());
        }
        bytes.extend(self.types);
        bytes.extend(self.strings);
        bytes
    }
}

/// Returns BTF with a tracepoint and `struct task_struct`. The IDs in the structure are in an unnamed
/// structure, as in kernels that randomize the layout.
fn description() -> Vec<u8> {
    let mut writer = BtfWriter::new();
    let int = writer.add("int", INT, 0, 4, &[32]);
    let inner = writer.structure("", &[("pid", int, 0), ("tgid", int, 32)]);
    let task = writer.structure("task_struct", &[("state", int, 0), ("", inner, 64), ("bit", int, 129)]);
    let constant = writer.add("", CONST, 0, task, &[]);
    let pointer = writer.add("", POINTER, 0, constant, &[]);
    let character = writer.add("char", INT, 0, 1, &[8]);
    let text = writer.add("", POINTER, 0, character, &[]);
    writer.tracepoint("exec", &[pointer, text, int]);
    writer.finish()
}

#[test]
fn field_of_an_unnamed_structure_is_found() {
    let bytes = description();
    let btf = Btf::parse(&bytes).unwrap();
    assert_eq!(btf.offset("task_struct", "state"), Ok(0));
    assert_eq!(btf.offset("task_struct", "tgid"), Ok(12));
}

#[test]
fn missing_field_and_bit_field_are_reported_by_name() {
    let bytes = description();
    let btf = Btf::parse(&bytes).unwrap();
    for (structure, field) in [("task_struct", "signal"), ("task_struct", "bit"), ("cgroup", "kn")] {
        assert_eq!(btf.offset(structure, field), Err(BtfError::NoField { structure, field }));
    }
}

#[test]
fn arguments_of_a_tracepoint_have_types() {
    let bytes = description();
    let btf = Btf::parse(&bytes).unwrap();
    let expected = vec![Argument::Structure("task_struct"), Argument::Pointer, Argument::Value];
    assert_eq!(btf.arguments("exec"), Ok(expected));
    assert_eq!(btf.arguments("exit"), Err(BtfError::NoTracepoint("exit")));
}

#[test]
fn structure_that_contains_itself_is_an_error() {
    let mut writer = BtfWriter::new();
    let members: Vec<_> = (0..60).map(|_| ("", 1, 0)).collect();
    writer.structure("loop", &members);
    let bytes = writer.finish();
    let btf = Btf::parse(&bytes).unwrap();
    assert!(btf.offset("loop", "field").is_err());
}

#[test]
fn type_that_refers_to_itself_is_an_error() {
    let mut writer = BtfWriter::new();
    writer.add("btf_trace_exec", TYPEDEF, 0, 1, &[]);
    let bytes = writer.finish();
    assert!(Btf::parse(&bytes).unwrap().arguments("exec").is_err());
}

#[test]
fn unknown_kind_is_reported() {
    let mut writer = BtfWriter::new();
    writer.add("", 25, 0, 0, &[]);
    assert_eq!(Btf::parse(&writer.finish()).err(), Some(BtfError::UnknownKind(25)));
}

#[test]
fn truncated_btf_is_an_error() {
    let bytes = description();
    for end in 0..bytes.len() {
        assert!(Btf::parse(&bytes[..end]).is_err(), "{end}");
    }
}

proptest! {
    #[test]
    fn changed_bytes_never_panic(changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..8)) {
        let mut bytes = description();
        for (index, byte) in changes {
            let at = index.index(bytes.len());
            bytes[at] = byte;
        }
        if let Ok(btf) = Btf::parse(&bytes) {
            let _ = btf.offset("task_struct", "tgid");
            let _ = btf.arguments("exec");
        }
    }
}
