/** The fields for the passphrase of a new configuration backup. */

import { TextField } from "./fields";
import { useForm } from "./form";

const SHORTEST = 12;

/** `passphrase` is undefined until both fields are valid. */
export function usePassphrase(help: string) {
  const { values, bind } = useForm({ first: "", second: "" });
  const text = values.first.trim();
  const [isLong, matches] = [text.length >= SHORTEST, values.first === values.second];
  const secret = { type: "password", autoComplete: "new-password", required: true } as const;
  const fields = (
    <>
      <TextField
        label="Passphrase"
        {...secret}
        {...bind("first")}
        help={help}
        wrong={text !== "" && !isLong && `Enter at least ${SHORTEST} characters.`}
      />
      <TextField
        label="Repeat passphrase"
        {...secret}
        {...bind("second")}
        wrong={values.second !== "" && !matches && "The passphrases do not match."}
      />
    </>
  );
  return { fields, passphrase: isLong && matches ? text : undefined };
}
