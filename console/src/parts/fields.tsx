/** Fields of forms, with what is wrong below them. */

import {
  Checkbox,
  FormGroup,
  FormHelperText,
  FormSelect,
  FormSelectOption,
  HelperText,
  HelperTextItem,
  Radio,
  TextArea,
  TextInput,
} from "@patternfly/react-core";
import { type ReactNode, useId } from "react";
import { withCode } from "./code";

interface Common {
  label: string;
  help?: ReactNode;
  /** What is wrong with the value; nothing is said of a field that nobody has touched. */
  wrong?: string | false;
}

function Below({ id, help, wrong }: { id: string; help?: ReactNode; wrong?: string | false }) {
  if (!help && !wrong) return null;
  return (
    <FormHelperText>
      <HelperText id={id} aria-live="polite">
        <HelperTextItem variant={wrong ? "error" : "default"}>{wrong || withCode(help)}</HelperTextItem>
      </HelperText>
    </FormHelperText>
  );
}

interface TextProps extends Common {
  value: string;
  onChange: (value: string) => void;
  type?: "text" | "password" | "number" | "date" | "time";
  required?: boolean;
  placeholder?: string;
  autoComplete?: string;
}

export function TextField({ label, help, wrong, value, onChange, type = "text", required, ...more }: TextProps) {
  const id = useId();
  return (
    <FormGroup label={label} fieldId={id} isRequired={required}>
      <TextInput
        id={id}
        type={type}
        value={value}
        onChange={(_, value) => onChange(value)}
        isRequired={required}
        validated={wrong ? "error" : "default"}
        aria-describedby={help || wrong ? `${id}-below` : undefined}
        {...more}
      />
      <Below id={`${id}-below`} help={help} wrong={wrong} />
    </FormGroup>
  );
}

interface SelectProps extends Common {
  value: string;
  onChange: (value: string) => void;
  /** Value and words. */
  options: (readonly [string, string])[];
}

export function SelectField({ label, help, wrong, value, onChange, options }: SelectProps) {
  const id = useId();
  return (
    <FormGroup label={label} fieldId={id}>
      <FormSelect
        id={id}
        value={value}
        onChange={(_, value) => onChange(value)}
        validated={wrong ? "error" : "default"}
      >
        {options.map(([value, words]) => (
          <FormSelectOption key={value} value={value} label={words} />
        ))}
      </FormSelect>
      <Below id={`${id}-below`} help={help} wrong={wrong} />
    </FormGroup>
  );
}

interface ChoiceProps<T extends string> {
  label: string;
  value: T;
  onChange: (value: T) => void;
  /** Value, words, and what they mean. */
  options: (readonly [T, string, string?])[];
}

export function ChoiceField<T extends string>({ label, value, onChange, options }: ChoiceProps<T>) {
  const id = useId();
  return (
    <FormGroup role="radiogroup" label={label} fieldId={id}>
      {options.map(([each, words, about]) => (
        <Radio
          key={each}
          id={`${id}-${each}`}
          name={id}
          label={words}
          description={about}
          isChecked={value === each}
          onChange={() => onChange(each)}
        />
      ))}
    </FormGroup>
  );
}

interface CheckProps {
  label: string;
  help?: string;
  value: boolean;
  onChange: (value: boolean) => void;
}

export function CheckField({ label, help, value, onChange }: CheckProps) {
  const id = useId();
  return (
    <Checkbox id={id} label={label} description={help} isChecked={value} onChange={(_, value) => onChange(value)} />
  );
}

export function LinesField({ label, help, value, onChange }: Pick<TextProps, "label" | "help" | "value" | "onChange">) {
  const id = useId();
  return (
    <FormGroup label={label} fieldId={id}>
      <TextArea
        id={id}
        value={value}
        onChange={(_, value) => onChange(value)}
        resizeOrientation="vertical"
        spellCheck={false}
      />
      <Below id={`${id}-below`} help={help} />
    </FormGroup>
  );
}

interface ChecksProps {
  label: string;
  names: string[];
  value: string[];
  onChange: (value: string[]) => void;
}

/** Selects any number of names. */
export function ChecksField({ label, names, value, onChange }: ChecksProps) {
  return (
    <FormGroup role="group" label={label} fieldId={useId()} isStack>
      {[...new Set([...names, ...value])].map((name) => (
        <CheckField
          key={name}
          label={name}
          value={value.includes(name)}
          onChange={(checked) => onChange(checked ? [...value, name] : value.filter((other) => other !== name))}
        />
      ))}
    </FormGroup>
  );
}
