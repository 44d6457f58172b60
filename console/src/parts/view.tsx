/** A page: its title, what is done there, and what is shown. */

import { Button, Content, Flex, FlexItem, PageSection, Title } from "@patternfly/react-core";
import HelpIcon from "@patternfly/react-icons/dist/esm/icons/outlined-question-circle-icon";
import { createContext, type ReactNode, useContext } from "react";

/** The manual page for the current page. */
export const Help = createContext<string | undefined>(undefined);

interface Props {
  title: string;
  about?: ReactNode;
  /** Buttons for what is done most. */
  actions?: ReactNode;
  children: ReactNode;
}

export function View({ title, about, actions, children }: Props) {
  const help = useContext(Help);
  return (
    <>
      <PageSection>
        <Flex justifyContent={{ default: "justifyContentSpaceBetween" }}>
          <FlexItem>
            <Title headingLevel="h1">{title}</Title>
            {about && <Content component="p">{about}</Content>}
          </FlexItem>
          <FlexItem className="actions">
            {actions}
            {help && (
              // A new tab keeps what was typed into a form.
              <Button component="a" variant="link" icon={<HelpIcon />} href={`#/manual/${help}`} target="_blank">
                Help
              </Button>
            )}
          </FlexItem>
        </Flex>
      </PageSection>
      <PageSection isFilled>{children}</PageSection>
    </>
  );
}
