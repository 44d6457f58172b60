# Prints each use of syntax, commands, parameters and .NET members that Windows PowerShell 5.1 may lack.
# Anything that is not listed is reported. Before you add to a list, check that 5.1 has it, with the overload that you call.
param([string[]] $Path)

$syntax = -split '
    ArrayExpression ArrayLiteral AssignmentStatement Attribute BinaryExpression CatchClause Command CommandExpression
    CommandParameter ConstantExpression ConvertExpression ExpandableStringExpression ForEachStatement FunctionDefinition
    Hashtable IfStatement IndexExpression InvokeMemberExpression MemberExpression NamedAttributeArgument NamedBlock
    ParamBlock Parameter ParenExpression Pipeline ReturnStatement ScriptBlock ScriptBlockExpression StatementBlock
    StringConstantExpression SubExpression SwitchStatement ThrowStatement TryStatement TypeConstraint TypeExpression
    UnaryExpression VariableExpression WhileStatement'
$newTokens = -split 'QuestionQuestion QuestionQuestionEquals QuestionDot QuestionLBracket Clean'
$newVariables = -split 'IsWindows IsLinux IsMacOS IsCoreCLR PSStyle'
$commonParameters = -split 'ErrorAction WhatIf Confirm'
$commands = @{
    'Add-Member'       = 'InputObject NotePropertyName NotePropertyValue'
    'Add-Type'         = 'TypeDefinition'
    'ConvertFrom-Json' = 'InputObject'
    'ConvertTo-Json'   = 'InputObject Depth Compress'
    'ForEach-Object'   = ''
    'Format-List'      = ''
    'Format-Table'     = ''
    'Import-Module'    = ''
    'Join-Path'        = 'Path ChildPath'
    'Read-Host'        = 'AsSecureString'
    'Select-Object'    = 'Skip'
    'Set-StrictMode'   = 'Version'
    'Start-Sleep'      = 'Milliseconds'
    'Update-TypeData'  = 'TypeName DefaultDisplayPropertySet Force'
    'Where-Object'     = 'eq'
    'Write-Progress'   = 'Activity Status PercentComplete Completed'
    'Write-Verbose'    = ''
    'Write-Warning'    = ''
}
$types = -split '
    bool cultureinfo datetime int long object pscredential pscustomobject psobject scriptblock securestring string switch type
    Diagnostics.Stopwatch Environment InvalidOperationException IO.File Management.Automation.ErrorRecord Math Net.NetworkCredential
    Sanctum.Client Uri WildcardPattern
    CmdletBinding OutputType Parameter PSTypeName SupportsWildcards ValidateNotNullOrEmpty ValidateRange ValidateSet'
$members = -split '
    Ceiling ContainsKey EscapeDataString GetNetworkCredential GetVariableValue Insert InvariantCulture
    Min new NewLine ReadAllText Restart Send ShouldProcess Split StartNew ToLocalTime ToLowerInvariant ToString Trim
    UnescapeDataString UtcNow WriteError'
$attributeArguments = -split 'ConfirmImpact DefaultParameterSetName Mandatory ParameterSetName Position SupportsShouldProcess ValueFromPipeline'

function Test-Node($Node, $Functions) {
    $kind = $Node.GetType().Name -replace 'Ast$'
    if ($kind -notin $syntax -or $Node.Background -or $Node.NullConditional) { return $false }
    if ($Node.Static -and $kind -like '*MemberExpression' -or $kind -eq 'InvokeMemberExpression') {
        return $Node.Member.Value -in $members -and -not $Node.GenericTypeArguments
    }
    if ($kind -in 'TypeConstraint', 'TypeExpression', 'Attribute') { return ($Node.TypeName.FullName -replace '\[\]$') -in $types }
    switch ($kind) {
        'Command' {
            $name = $Node.GetCommandName()
            if (-not $name -or $name -in $Functions) { return $true }
            if (-not $commands.ContainsKey($name)) { return $false }
            $allowed = $commonParameters + (-split $commands[$name])
            return -not ($Node.CommandElements.ParameterName | Where-Object { $_ -and $_ -notin $allowed })
        }
        'NamedAttributeArgument' { return $Node.ArgumentName -in $attributeArguments }
        'VariableExpression' { return $Node.VariablePath.UserPath -notin $newVariables }
    }
    $true
}

$functions = @()
foreach ($file in $Path) {
    $tokens = $errors = $null
    $tree = [Management.Automation.Language.Parser]::ParseFile($file, [ref] $tokens, [ref] $errors)
    $nodes = $tree.FindAll({ $true }, $true)
    $functions += @($nodes).Where({ $_ -is [Management.Automation.Language.FunctionDefinitionAst] }).Name
    $found = @($errors) + @(foreach ($node in $nodes) { if (-not (Test-Node $node $functions)) { $node } })
    $previous = $null
    foreach ($token in $tokens) {
        $isNewEscape = $token.Kind -like '*StringExpandable' -and $token.Text.Replace('``', '') -cmatch '`(e|u\{)'
        $isNewNumber = $token.Kind -eq 'Number' -and $token.Text -notmatch '^-?(0x[0-9a-f]+|[\d.]+)[ld]?([kmgtp]b)?$'
        $isLeadingPipe = $token.Kind -eq 'Pipe' -and $previous.Kind -eq 'NewLine'
        if ($token.Kind -in $newTokens -or $isNewEscape -or $isNewNumber -or $isLeadingPipe) { $found += $token }
        $previous = $token
    }
    $found | ForEach-Object { "$(Split-Path $file -Leaf):$($_.Extent.StartLineNumber): $($_.Extent.Text)" }
}
