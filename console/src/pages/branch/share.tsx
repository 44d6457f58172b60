/** The SMB share fields of the content form. */

import type { Schemas } from "../../api/client";
import { CheckField, TextField } from "../../parts/fields";
import { isListen, listensOf, listOf } from "../../parts/words";

export interface ShareValues {
  enabled: boolean;
  name: string;
  groups: string;
  tagged: boolean;
  encrypt: boolean;
  listen: string;
}

export const shareValuesOf = (share?: Schemas["BranchShare"] | null): ShareValues => ({
  enabled: Boolean(share),
  name: share?.name ?? "",
  groups: share?.groups?.join(", ") ?? "",
  tagged: share?.tagged ?? false,
  encrypt: share?.encrypt ?? false,
  listen: "",
});

export const shareRequestOf = ({ name, groups, tagged, encrypt, listen }: ShareValues) => ({
  share: { name: name.trim(), groups: listOf(groups), tagged, encrypt },
  listen_smb: listensOf(listen, 445),
});

export const smbAddressError = (text: string) =>
  !listensOf(text, 445).every(isListen) && "Enter an IP address of this host, such as 10.0.0.5 or 10.0.0.5:4450.";

/** What the share fields depend on, outside the share itself. */
export interface ShareContext {
  hasAccount: boolean;
  hasKeytab: boolean;
  needsAddress: boolean;
}

function groupsError(groups: string[], { hasAccount, hasKeytab }: ShareContext) {
  if (groups.length === 0) return !hasAccount && "Add an account or enter a group. Shares have no guest access.";
  if (groups.some((group) => group.startsWith("S-1") && !/^S-1(-\d+){2,16}$/.test(group)))
    return "Enter SIDs, such as S-1-5-21-1-2-3-1104.";
  return !hasKeytab && "Domain groups require a keytab. Import one under SMB server first.";
}

export const shareErrors = (values: ShareValues, context: ShareContext) => ({
  name:
    !/^[^"\\/[\]:|<>+=;,*?]{1,80}$/.test(values.name.trim()) &&
    'Enter up to 80 characters, without " \\ / [ ] : | < > + = ; , * ?',
  groups: groupsError(listOf(values.groups), context),
  listen: context.needsAddress && (listOf(values.listen).length ? smbAddressError(values.listen) : "Enter an address."),
});

interface Props {
  values: ShareValues;
  context: ShareContext;
  onChange: (values: ShareValues) => void;
}

export function ShareFields({ values, context, onChange }: Props) {
  const change = (to: Partial<ShareValues>) => onChange({ ...values, ...to });
  const errors = shareErrors(values, context);
  return (
    <>
      <CheckField
        label="Share over SMB"
        value={values.enabled}
        onChange={(enabled) => change({ enabled })}
        help="The share is read-only. Shared content cannot be read anonymously over HTTP, or through a published parent directory."
      />
      {values.enabled && (
        <>
          <TextField
            label="Share name"
            value={values.name}
            onChange={(name) => change({ name })}
            wrong={values.name !== "" && errors.name}
            required
          />
          <TextField
            label="Allowed domain groups"
            value={values.groups}
            onChange={(groups) => change({ groups })}
            wrong={errors.groups}
            help="Group SIDs, separated by commas. With a sign-in directory on this host, names work too."
          />
          <CheckField
            label="Require encryption"
            value={values.encrypt}
            onChange={(encrypt) => change({ encrypt })}
            help="Refuses SMB 2 clients and plain HTTP."
          />
          <CheckField
            label="Tag for hash publication"
            value={values.tagged}
            onChange={(tagged) => change({ tagged })}
            help="Needed when the SMB server publishes hashes only for tagged shares."
          />
          {context.needsAddress && (
            <TextField
              label="SMB listen address"
              value={values.listen}
              onChange={(listen) => change({ listen })}
              wrong={values.listen !== "" && errors.listen}
              help="An IP address of this host. The default port is 445."
              required
            />
          )}
        </>
      )}
    </>
  );
}
