// Package placeholder recognizes a variable that a shell, a template or a person should have replaced by a credential.
// Such text is the same in every copy of a manifest, so anyone can guess it.
package placeholder

import (
	"regexp"
	"strings"
)

// forms matches only whole placeholders, because a generated password may start with any of their characters.
var forms = regexp.MustCompile(`(?s)^(` + strings.Join([]string{
	`\$\{.*\}`,                      // shells, Compose, Terraform, GitHub Actions
	`\$\(.*\)`,                      // Kubernetes, make, a shell's command
	`\$([A-Z_][A-Z0-9_]*|[a-z_]+)`,  // shells
	`\$(?i:env):\w+`,                // PowerShell
	`%\w+%`,                         // cmd.exe
	`\{\{.*\}\}`,                    // Helm, Ansible
	`#\{.*\}#?`,                     // Ruby, release pipelines
	`<%.*%>`,                        // Chef, Puppet
	`<[\w .,:/#-]+>|\{[a-zA-Z_]+\}`, // documentation
}, "|") + `)$`)

// Is reports whether s is a placeholder, such as ${TOKEN}, {{.Values.token}} or <your-token>. It ignores surrounding
// white space and quotes.
func Is(s string) bool { return forms.MatchString(strings.Trim(s, " \t\r\n\"'")) }
