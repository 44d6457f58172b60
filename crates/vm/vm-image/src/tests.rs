//! Descriptors, references and archives, without `qemu-img`.

use crate::{Hardware, Input, Nic, Package, gather, unpack};

// Keys are between `[` and `]`, so that their letter case can vary.
const VMX: &str = r#"[.encoding] = "UTF-8"
[displayName] = "Büro"
[memSize] = "512"
[numvcpus] = "3"
[firmware] = "efi"
[uuid.bios] = "56 4d 01 02 03 04 05 06-07 08 09 0a 0b 0c 0d 0e"
[scsi0:10.present] = "TRUE"
[scsi0:10.fileName] = "/vmfs/volumes/other/data.raw"
[scsi0:2.present] = "true"
[scsi0:2.fileName] = "Büro.vmdk"
[ethernet10.present] = "TRUE"
[ethernet10.networkName] = "inside"
[ethernet10.startConnected] = "FALSE"
[ethernet2.present] = "TRUE"
[ethernet2.networkName] = "outside"
[ethernet2.generatedAddress] = "00:50:56:00:00:01"
[sound.present] = "TRUE"
"#;

const HYPER_V: &str = r#"{"[Name]": "Büro", "[Generation]": 2, "[ProcessorCount]": 3, "[MemoryStartup]": 536870912,
"[BiosGuid]": "{564D0102-0304-0506-0708-090A0B0C0D0E}", "[DVDDrives]": {"[Path]": "D:\\sound.iso"},
"[HardDrives]": «{"[Path]": "D:\\VMs\\BÜRO.vmdk"}, {"[Path]": "E:\\data.raw"}»,
"[NetworkAdapters]": «{"[SwitchName]": "outside", "[MacAddress]": "005056000001"}, {"[MacAddress]": "000000000000"}»}
"#;

const OVF: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<[Envelope]><[File id]="a" [href]="Büro.vmdk"/><[File id]="b" [href]="data.raw"/><[VirtualSystem]><[VirtualHardwareSection]>
[<Item><ResourceType>3</ResourceType><VirtualQuantity>3</VirtualQuantity></Item>
<Item><ResourceType>4</ResourceType><VirtualQuantity>512</VirtualQuantity></Item>
<Item><ResourceType>10</ResourceType><AddressOnParent>10</AddressOnParent><AutomaticAllocation>false</AutomaticAllocation></Item>
<Item><ResourceType>10</ResourceType><AddressOnParent>7</AddressOnParent><Address>00:50:56:00:00:01</Address></Item>
<Item><ResourceType>17</ResourceType><HostResource>]ovf:/file/a[</HostResource></Item>
<Item><ResourceType>17</ResourceType><HostResource>]ovf:/file/b[</HostResource></Item>
<Item><ResourceType>35</ResourceType><ElementName>]sound[</ElementName></Item>
<Config key="firmware" value="efi"/><Config key="uuid" value="564d0102-0304-0506-0708-090a0b0c0d0e"/>
</VirtualHardwareSection></VirtualSystem></Envelope>]
"#;

const VMDK: &str = "# Disk DescriptorFile\n[CID]=00000001\n[parentCID]=ffffffff\n[createType]=\"vmfs\"\n[RW] 2 [VMFS] \"Büro-flat.vmdk\"\n";

fn render(template: &str, case: fn(&str) -> String) -> String {
    let parts = template
        .split(['[', ']'])
        .zip([str::to_owned, case].into_iter().cycle());
    String::from_iter(parts.map(|(part, case)| case(part)))
        .replace('«', "[")
        .replace('»', "]")
}

fn open(files: &[(&str, &[u8])]) -> Result<Package, String> {
    let files = files
        .iter()
        .map(|(path, data)| Input::of_bytes("", data).unwrap().found_at(path));
    let files = unpack(files.collect(), None);
    files
        .and_then(|files| Package::open(&files, None))
        .map_err(|error| error.what)
}

fn open_vm(name: &str, descriptor: &[u8], vmdk: &[u8]) -> Result<Package, String> {
    open(&[
        (name, descriptor),
        ("Büro.vmdk", vmdk),
        ("Büro-flat.vmdk", &[0; 1024]),
        ("data.raw", &[0; 512]),
    ])
}

fn encodings(text: &str) -> [Vec<u8>; 6] {
    let marked = format!("\u{feff}{text}");
    [
        text.into(),
        text.chars().map(|c| u8::try_from(c).unwrap()).collect(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.into(),
    ]
}

fn check_hardware(hardware: &Hardware) {
    assert_eq!(
        (hardware.cpus, hardware.memory, hardware.uefi),
        (Some(3), Some(512), Some(true))
    );
    assert_eq!(
        hardware.uuid.as_deref(),
        Some("564d0102-0304-0506-0708-090a0b0c0d0e")
    );
    let nics = Vec::from_iter(
        hardware
            .nics
            .iter()
            .map(|nic: &Nic| (nic.address, nic.disconnected)),
    );
    assert_eq!(
        nics,
        [(Some([0, 0x50, 0x56, 0, 0, 1]), false), (None, true)]
    );
    assert!(
        matches!(&hardware.dropped[..], [only] if only.contains("sound")),
        "{hardware:?}"
    );
}

#[test]
fn descriptors_do_not_depend_on_encoding_line_ending_or_case() {
    for (name, template) in [("vm.vmx", VMX), ("vm.json", HYPER_V), ("vm.ovf", OVF)] {
        let mut first = None;
        for case in [str::to_owned, str::to_lowercase, str::to_uppercase] {
            for ending in ["\n", "\r\n", "\r", " \n\n"] {
                let [descriptors, disks] = [template, VMDK]
                    .map(|text| encodings(&render(text, case).replace('\n', ending)));
                for (descriptor, disk) in descriptors.iter().zip(&disks) {
                    let package = open_vm(name, descriptor, disk).unwrap();
                    assert_eq!(
                        Vec::from_iter(package.disks.iter().map(|(size, _)| *size)),
                        [1024, 512],
                        "{name}"
                    );
                    check_hardware(&package.hardware);
                    assert_eq!(
                        *first.get_or_insert_with(|| package.hardware.clone()),
                        package.hardware
                    );
                }
            }
        }
    }
}

#[test]
fn an_extent_is_complete_and_inside_the_source() {
    let [vmx, vmdk] = [VMX, VMDK].map(|text| render(text, str::to_owned));
    for (old, new, reason) in [
        ("\"Büro", "\"../Büro", "not among the imported files"),
        ("\"Büro", "\"/srv/Büro", "not among the imported files"),
        ("RW 2", "RW 3", "Büro-flat.vmdk is truncated"),
        ("RW 2", "RW two", "invalid line"),
        ("VMFS", "VMFSRDM", "unsupported type VMFSRDM"),
        ("ffffffff", "00000007", "differencing disk"),
        (
            "ffffffff",
            "7\nparentFileNameHint=\"data.raw\"",
            "CID mismatch",
        ),
        (
            "2 VMFS \"Büro-flat.vmdk",
            "1 VMFS \"data.raw",
            "part of two disks",
        ),
    ] {
        let error =
            open_vm("vm.vmx", vmx.as_bytes(), vmdk.replace(old, new).as_bytes()).unwrap_err();
        assert!(error.contains(reason), "{new}: {error}");
    }
}

#[test]
fn the_uuid_is_the_one_that_a_vmware_guest_reads() {
    let [vmx, vmdk] = [VMX, VMDK].map(|text| render(text, str::to_owned));
    let package = open_vm(
        "vm.vmx",
        format!("{vmx}virtualHW.version = 13").as_bytes(),
        vmdk.as_bytes(),
    );
    assert_eq!(
        package.unwrap().hardware.uuid.unwrap(),
        "02014d56-0403-0605-0708-090a0b0c0d0e"
    );
}

#[test]
fn an_image_takes_no_data_from_an_unrelated_file() {
    let error = open(&[
        ("a.vmdk", b"createType=vmfs\nRW 1 FLAT \"key\" 0"),
        ("key", &[1; 512]),
    ]);
    assert!(
        error
            .unwrap_err()
            .contains("does not look like a disk image")
    );
}

#[test]
fn an_unfinished_export_is_no_folder_of_disks() {
    for name in ["vm.toml.part", "mail-disk0.qcow2"] {
        assert!(
            open(&[("data.qcow2", b""), (name, b"")])
                .unwrap_err()
                .contains("vm export")
        );
    }
}

#[test]
fn a_tar_archive_is_whole_and_stays_inside_itself() {
    let archive = |name: &str, kind| {
        let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_ustar());
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(kind);
        header.set_size(512);
        header.set_cksum();
        builder.append(&header, &[0_u8; 512][..]).unwrap();
        builder.into_inner().unwrap()
    };
    let good = archive("./vm/a.raw", tar::EntryType::Regular);
    assert_eq!(open(&[("vm.tar", &good)]).unwrap().disks.len(), 1);
    assert!(
        open(&[("vm.tar", &good[..1024])])
            .unwrap_err()
            .contains("truncated")
    );
    for (name, kind) in [
        ("../a.raw", b'0'),
        ("/a.raw", b'0'),
        ("C:\\a.raw", b'0'),
        ("a.raw", b'1'),
        ("a.raw", b'2'),
    ] {
        let error = open(&[("vm.tar", &archive(name, tar::EntryType::new(kind)))]).unwrap_err();
        assert!(error.contains("outside itself"), "{error}");
    }
}

#[test]
fn the_client_opens_nothing_outside_the_folder() {
    let root = tempfile::tempdir().unwrap();
    let (folder, secret) = (root.path().join("vm"), root.path().join("secret"));
    std::fs::create_dir_all(folder.join("sub")).unwrap();
    for path in [&secret, &folder.join("sub/own")] {
        std::fs::write(path, [0; 512]).unwrap();
    }
    std::os::unix::fs::symlink(&secret, folder.join("link")).unwrap();
    std::os::unix::fs::symlink(root.path(), folder.join("up")).unwrap();
    let extents = [
        "../secret",
        secret.to_str().unwrap(),
        "link",
        "up/secret",
        "sub\\own",
    ]
    .map(|name| format!("RW 1 FLAT \"{name}\" 0\n"));
    std::fs::write(
        folder.join("a.vmdk"),
        format!("createType=vmfs\n{}", extents.concat()),
    )
    .unwrap();
    let (files, _) = gather(&[folder.join("a.vmdk")], true).unwrap();
    assert_eq!(
        Vec::from_iter(files.iter().map(Input::path)),
        ["a.vmdk", "sub/own"]
    );
    assert!(
        gather(&[folder], true)
            .unwrap_err()
            .what
            .contains("is a link")
    );
}
