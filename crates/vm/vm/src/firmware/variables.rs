//! OVMF's store of authenticated UEFI variables (EDK II, `VariableFormat.h`), as far as Secure Boot keys and a boot entry need it.

/// The store follows the firmware volume's header. These are the offsets of its header, its size and its first variable.
const STORE: usize = 0x48;
const STORE_SIZE: usize = STORE + 16;
const FIRST: usize = STORE + 28;
/// The start of the GUID of a store with authenticated variables.
const AUTHENTICATED: [u8; 4] = 0xaaf3_2c78_u32.to_le_bytes();

/// A variable's header: its size, its first bytes, and the offsets of its fields.
const HEADER: usize = 60;
const START: [u8; 2] = [0xaa, 0x55];
const STATE: usize = 2;
const NAME_SIZE: usize = 36;
const DATA_SIZE: usize = 40;
/// The states of a variable that is valid, and of one that is being replaced.
const LIVE: [u8; 2] = [0x3f, 0x3e];
const ERASED: u8 = 0xff;

/// The variables that configure Secure Boot.
const KEYS: [&str; 7] = [
    "PK",
    "KEK",
    "db",
    "dbx",
    "SecureBootEnable",
    "CustomMode",
    "VendorKeysNv",
];

/// The common names of the certificates that a template must contain.
const REQUIRED: [(&str, &str); 6] = [
    ("KEK", "Microsoft Corporation KEK CA 2011"),
    ("KEK", "Microsoft Corporation KEK 2K CA 2023"),
    ("db", "Microsoft Windows Production PCA 2011"),
    ("db", "Microsoft Corporation UEFI CA 2011"),
    ("db", "Windows UEFI CA 2023"),
    ("db", "Microsoft UEFI CA 2023"),
];

struct Variable<'a> {
    name: String,
    data: &'a [u8],
    /// Header, name and data.
    bytes: &'a [u8],
}

impl<'a> Variable<'a> {
    fn parse(rest: &'a [u8]) -> Option<Self> {
        rest.starts_with(&START).then_some(())?;
        let data = HEADER + number(rest, NAME_SIZE)?;
        let bytes = rest.get(..data + number(rest, DATA_SIZE)?)?;
        let units = bytes[HEADER..data]
            .as_chunks()
            .0
            .iter()
            .map(|unit| u16::from_le_bytes(*unit));
        let name = String::from_utf16_lossy(&Vec::from_iter(units.take_while(|unit| *unit != 0)));
        Some(Self {
            name,
            data: &bytes[data..],
            bytes,
        })
    }

    fn is_key(&self) -> bool {
        KEYS.contains(&self.name.as_str())
    }
}

fn number(bytes: &[u8], offset: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?) as usize)
}

/// The live variables of a flash image, and the end of its store.
fn parse(image: &[u8]) -> Option<(Vec<Variable<'_>>, usize)> {
    image
        .get(STORE..)?
        .starts_with(&AUTHENTICATED)
        .then_some(())?;
    let end = STORE + number(image, STORE_SIZE)?;
    let (mut rest, mut all) = (image.get(FIRST..end)?, Vec::new());
    while let Some(variable) = Variable::parse(rest) {
        rest = rest
            .get(variable.bytes.len().next_multiple_of(4)..)
            .unwrap_or_default();
        if LIVE.contains(&variable.bytes[STATE]) {
            all.push(variable);
        }
    }
    Some((all, end))
}

/// Whether a flash image enforces Secure Boot with Microsoft's certificates of 2011 and 2023.
pub(super) fn is_secure_boot_template(image: &[u8]) -> bool {
    let (all, _) = parse(image).unwrap_or_default();
    let data = |name: &str| {
        all.iter()
            .find(|one| one.name == name)
            .map_or(&[][..], |one| one.data)
    };
    let has = |(name, subject): &(&str, &str)| {
        data(name)
            .windows(subject.len())
            .any(|bytes| bytes == subject.as_bytes())
    };
    !data("PK").is_empty() && data("SecureBootEnable") == [1] && REQUIRED.iter().all(has)
}

/// A flash image with the Secure Boot keys of `template`, which may have none, and all other variables of `current`.
/// `None` if an image is invalid or the variables do not fit.
pub(super) fn with_keys_of(template: &[u8], current: &[u8]) -> Option<Vec<u8>> {
    let (keys, end) = parse(template)?;
    let others = parse(current)?.0.into_iter().filter(|one| !one.is_key());
    let all = keys.into_iter().filter(Variable::is_key).chain(others);
    assemble(template, end, all.map(|one| one.bytes))
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16()
        .chain([0])
        .flat_map(u16::to_le_bytes)
        .collect()
}

/// A nonvolatile variable of the UEFI specification.
fn global(name: &str, data: &[u8]) -> Option<Vec<u8>> {
    const GUID: u128 = 0x61dfe48b_ca93d211_aa0d00e0_98032b8c;
    const ATTRIBUTES: u8 = 7;
    let (name, mut bytes) = (
        utf16(name),
        [&START[..], &[LIVE[0], 0, ATTRIBUTES]].concat(),
    );
    bytes.resize(NAME_SIZE, 0);
    for len in [name.len(), data.len()] {
        bytes.extend(u32::try_from(len).ok()?.to_le_bytes());
    }
    Some([&bytes[..], &GUID.to_be_bytes(), &name, data].concat())
}

/// A flash image whose only variables make the firmware look for `loader` on all disks.
pub(super) fn with_boot_entry(template: &[u8], loader: &str) -> Option<Vec<u8>> {
    const ACTIVE: [u8; 4] = [1, 0, 0, 0];
    const FILE_PATH: [u8; 2] = [4, 4];
    const END: [u8; 4] = [0x7f, 0xff, 4, 0];
    let path = utf16(loader);
    let len = u16::try_from(path.len() + 8).ok()?;
    let option = [
        &ACTIVE[..],
        &len.to_le_bytes(),
        &utf16("Imported boot loader"),
        &FILE_PATH,
        &(len - 4).to_le_bytes(),
        &path,
        &END,
    ]
    .concat();
    let all = [global("Boot0000", &option)?, global("BootOrder", &[0, 0])?];
    assemble(template, parse(template)?.1, all.iter().map(Vec::as_slice))
}

/// A flash image with these variables in the store that ends at `end`.
fn assemble<'a>(
    template: &[u8],
    end: usize,
    variables: impl Iterator<Item = &'a [u8]>,
) -> Option<Vec<u8>> {
    let mut image = template[..FIRST].to_vec();
    for variable in variables {
        image.extend(variable);
        image.resize(image.len().next_multiple_of(4), ERASED);
    }
    (image.len() <= end).then(|| {
        image.resize(end, ERASED);
        image.extend(&template[end..]);
        image
    })
}
