/** The fields that lead to a LUN of another vendor's array. */

import { TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { listOf, portalOf } from "../../parts/words";

export const useArrayLun = () => useForm({ target: "", lun: "0", portals: "", user: "", secret: "" });
type Form = ReturnType<typeof useArrayLun>;
type Values = Form["values"];

const wrongLun = ({ lun }: Values) => !/^\d{1,3}$/.test(lun) && "Enter a LUN number, such as 0.";

export const hasLun = (values: Values) => Boolean(values.target.trim()) && !wrongLun(values);
export const hasLogin = ({ portals, user, secret }: Values) => listOf(portals).length > 0 && !user.trim() === !secret;

export const lunOf = ({ target, lun }: Values) => ({ target: target.trim(), lun: Number(lun) });
export const loginOf = ({ portals, user, secret }: Values) => ({
  portals: listOf(portals).map((portal) => portalOf(portal)),
  ...(secret && { chap_user: user.trim(), chap_secret: secret }),
});

export const LunFields = ({ form: { bind, values } }: { form: Form }) => (
  <>
    <TextField label="Target IQN" {...bind("target")} placeholder="iqn.2026-11.com.example:cluster" required />
    <TextField label="LUN" type="number" {...bind("lun")} wrong={wrongLun(values)} required />
  </>
);

export const LoginFields = ({ form: { bind } }: { form: Form }) => (
  <>
    <TextField
      label="Portals"
      {...bind("portals")}
      placeholder="10.0.2.20, 10.0.3.20"
      help="The array's IP addresses. The default port is 3260."
      required
    />
    <TextField
      label="CHAP user name"
      {...bind("user")}
      help="Leave empty if the array uses no CHAP."
      autoComplete="off"
    />
    <TextField label="CHAP secret" type="password" {...bind("secret")} autoComplete="new-password" />
  </>
);
