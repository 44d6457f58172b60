/** The commands that connect each kind of initiator to a target. */

export interface Props {
  target: string;
  /** Address and port of a portal. */
  portal: string;
  /** The account that it asks for. */
  user?: string;
}

/** A name as one word of a shell: whoever has given it may not be whoever pastes it. */
const shell = (text: string) => (/^[\w./:@%+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);
/** PowerShell also ends a string at the typographic single quotes U+2018 to U+201B. */
const powershell = (text: string) => `'${text.replace(/['\u2018-\u201b]/g, "$&$&")}'`;

interface Guide {
  title: string;
  text: (props: Props) => string;
}

const split = (portal: string) => {
  const at = portal.lastIndexOf(":");
  return { address: portal.slice(0, at).replace(/^\[|\]$/g, ""), port: portal.slice(at + 1) };
};

export const guides: Guide[] = [
  {
    title: "Linux",
    text: ({ target, portal, user }) => {
      // An IPv6 address in brackets would be a file name pattern.
      const at = shell(portal);
      const set = (name: string, value: string) =>
        `iscsiadm -m node -T ${target} -p ${at} -o update -n node.session.auth.${name} -v ${value}`;
      return [
        "apt install open-iscsi",
        `iscsiadm -m discovery -t sendtargets -p ${at}`,
        ...(user ? [set("authmethod", "CHAP"), set("username", shell(user)), set("password", "'CHAP_SECRET'")] : []),
        `iscsiadm -m node -T ${target} -p ${at} --login`,
        "lsblk --scsi",
      ].join("\n");
    },
  },
  {
    title: "Windows",
    text: ({ target, portal, user }) => {
      const { address, port } = split(portal);
      const proof = user
        ? ` -AuthenticationType ONEWAYCHAP -ChapUsername ${powershell(user)} -ChapSecret 'CHAP_SECRET'`
        : "";
      return [
        "Start-Service msiscsi; Set-Service msiscsi -StartupType Automatic",
        `New-IscsiTargetPortal -TargetPortalAddress ${address} -TargetPortalPortNumber ${port}`,
        `Connect-IscsiTarget -NodeAddress ${powershell(target)} -IsPersistent $true${proof}`,
        "Get-Disk | Where-Object BusType -eq iSCSI",
      ].join("\n");
    },
  },
  {
    title: "ESXi",
    text: ({ target, portal, user }) =>
      [
        "esxcli iscsi software set --enabled=true",
        "A=$(esxcli iscsi adapter list | awk '/iscsi_vmk/ {print $1}')",
        ...(user
          ? [
              `esxcli iscsi adapter auth chap set --adapter=$A --direction=uni --level=preferred --authname=${shell(user)} --secret='CHAP_SECRET'`,
            ]
          : []),
        `esxcli iscsi adapter discovery statictarget add --adapter=$A --address=${shell(portal)} --name=${target}`,
        "esxcli storage core adapter rescan --adapter=$A",
      ].join("\n"),
  },
];
