# SPDX-License-Identifier: MIT OR Apache-2.0
#
# This file must run in Windows PowerShell 5.1, and must stay ASCII: 5.1 reads it in the system's code page.

# Higher versions refuse missing properties, and the API omits empty fields.
Set-StrictMode -Version 1

if (-not ('Sanctum.Client' -as [type])) {
    Add-Type -TypeDefinition ([IO.File]::ReadAllText((Join-Path -Path $PSScriptRoot -ChildPath 'Client.cs'))) -ErrorAction Stop
}

$script:Connection = $null

$columns = @{
    'Sanctum.Lun'         = 'Name', 'Size', 'Number', 'Target'
    'Sanctum.Snapshot'    = 'Name', 'Source', 'Created', 'State'
    'Sanctum.VM'          = 'Name', 'State', 'Node', 'Tags'
    'Sanctum.HealthCheck' = 'Severity', 'Name', 'Subject', 'Message'
}
foreach ($type in $columns.Keys) {
    Update-TypeData -TypeName $type -DefaultDisplayPropertySet $columns[$type] -Force -WhatIf:$false -Confirm:$false
}

#region Requests and errors

# Makes an error record from an error of the API, or from a hashtable with the same fields.
function ConvertTo-ErrorRecord($Problem) {
    $lines = @($Problem.what) + @($Problem.details | Where-Object { $_ })
    if ($Problem.next_step) { $lines += "Next step: $($Problem.next_step)" }
    $category = switch ($Problem.code) {
        'not-found' { 'ObjectNotFound' }
        'already-exists' { 'ResourceExists' }
        'in-use' { 'ResourceBusy' }
        'unauthorized' { 'AuthenticationError' }
        'forbidden' { 'PermissionDenied' }
        'invalid-request' { 'InvalidArgument' }
        'timed-out' { 'OperationTimeout' }
        'untrusted' { 'SecurityError' }
        'no-response' { 'ConnectionError' }
        default { 'InvalidOperation' }
    }
    $exception = [InvalidOperationException]::new($lines -join [Environment]::NewLine)
    [Management.Automation.ErrorRecord]::new($exception, $Problem.code, $category, $null)
}

function Stop-Operation([string] $Code, [string] $What, [string] $NextStep) {
    throw (ConvertTo-ErrorRecord @{ code = $Code; what = $What; next_step = $NextStep })
}

# Runs the work of a command for one input object. A failure is a non-terminating error of that command.
function Invoke-Operation([scriptblock] $Operation) {
    # A module does not see the preferences of the calling script, so a script run with -WhatIf would change things.
    $bound = $PSCmdlet.MyInvocation.BoundParameters
    if (-not $bound.ContainsKey('WhatIf')) { $WhatIfPreference = $PSCmdlet.GetVariableValue('WhatIfPreference') }
    if (-not $bound.ContainsKey('Confirm')) { $ConfirmPreference = $PSCmdlet.GetVariableValue('ConfirmPreference') }
    if (-not $bound.ContainsKey('ErrorAction')) { $ErrorActionPreference = $PSCmdlet.GetVariableValue('ErrorActionPreference') }
    try {
        $output = & { $ErrorActionPreference = 'Stop'; Assert-Origin $bound['InputObject']; & $Operation }
    }
    catch {
        $id = $_.FullyQualifiedErrorId
        $PSCmdlet.WriteError([Management.Automation.ErrorRecord]::new($_.Exception, $id, $_.CategoryInfo.Category, $null))
        return
    }
    # Outside the try block, which would also catch the errors of later commands in the pipeline.
    if ($null -ne $output) { $output }
}

function Get-Connection {
    if (-not $script:Connection) { Stop-Operation 'not-connected' 'not connected to Sanctum' 'run Connect-Sanctum' }
    $script:Connection
}

# Refuses an object from another connection, where its name means another object. VMs and their snapshots have no San.
function Assert-Origin($Object) {
    if (-not $Object) { return }
    $link = Get-Connection
    if ($Object.Server -ne $link.Server -or ($null -ne $Object.San -and $Object.San -ne $link.San)) {
        $origin = "$($Object.Server)$(if ($Object.San) { " -San $($Object.San)" })"
        Stop-Operation 'refused' "$($Object.Name) came from another connection" "run Connect-Sanctum $origin, or get the object again"
    }
}

function Confirm-Change([string] $Object, [string] $Action) {
    $PSCmdlet.ShouldProcess("$Object on $((Get-Connection).Server)", $Action)
}

# Sends a request. Each element of Path is one segment. With San, a node forwards the request to the connection's SAN.
function Invoke-Api([string] $Method, [string[]] $Path, $Body, [string] $Query, [switch] $San, $Link = (Get-Connection)) {
    if ($San -and $Link.Role -eq 'node') {
        Stop-Operation 'refused' "$($Link.Server) is a node, which has no LUNs" 'connect to a SAN, or in a site add -San HOST to Connect-Sanctum'
    }
    if ($San -and $Link.San) { $Path = @('site', 'hosts', $Link.San, 'san') + $Path }
    $escaped = ($Path | ForEach-Object { [Uri]::EscapeDataString($_) }) -join '/'
    $uri = [Uri] "https://$($Link.Server)/api/v1/$escaped$Query"
    # Uri rewrites segments such as "..", and the request would then reach another object.
    $actual = $uri.AbsolutePath.Split('/') | Select-Object -Skip 3 | ForEach-Object { [Uri]::UnescapeDataString($_) }
    if ($Path -contains '' -or ($actual -join "`n") -cne ($Path -join "`n")) {
        Stop-Operation 'invalid-request' "invalid name in $($Path -join '/')" 'check the name'
    }
    $json = if ($Body) { ConvertTo-Json -InputObject $Body -Depth 10 -Compress }
    Write-Verbose "$Method $($uri.AbsoluteUri)"
    $response = $Link.Client.Send($Method, $uri, $json)
    if ($response.CertificateError) {
        Stop-Operation 'untrusted' "cannot verify $($Link.Server): $($response.CertificateError)" (
            'run `sanctum host show` on that host, and give its fingerprint to Connect-Sanctum -Fingerprint')
    }
    $next = 'check the address, and that the service is running'
    if ($Method -ne 'GET') { $next = 'the change may have been made; check that before you retry' }
    if (-not $response.Status) { Stop-Operation 'no-response' "request to $($Link.Server) failed: $($response.Text)" $next }
    $isJson = $response.Text -match '^\s*([\[{]|null\s*$)'
    $value = $null
    if ($isJson) { $value = ConvertFrom-Json -InputObject $response.Text }
    if ($response.Status -ge 300 -and $value.what) { throw (ConvertTo-ErrorRecord $value) }
    if ($response.Status -ge 300 -or -not $isJson) {
        Stop-Operation 'invalid-response' "$($Link.Server) sent HTTP status $($response.Status) without an API response" $next
    }
    if ($null -ne $value) { $value }
}

# Waits for a task for as long as it makes progress.
function Wait-Task($Task, [switch] $San) {
    $idle = [Diagnostics.Stopwatch]::StartNew()
    $next = "check the result with ``sanctum task show $($Task.id)`` before you retry"
    try {
        while ($Task.state -eq 'running') {
            if ($idle.Elapsed.TotalSeconds -gt $script:Connection.TimeoutSec) {
                Stop-Operation 'timed-out' "$($Task.what): no progress for $($script:Connection.TimeoutSec) s; the task continues" $next
            }
            $percent = if ($Task.total) { [Math]::Min(100.0, 100.0 * $Task.done / $Task.total) } else { -1 }
            Write-Progress -Activity 'Sanctum' -Status $Task.what -PercentComplete $percent
            $version, $uuid, $what = $Task.version, $Task.uuid, $Task.what
            try { $Task = Invoke-Api GET 'tasks', $Task.id -Query "?after=$version" -San:$San }
            catch { Stop-Operation 'no-response' "$($Task.what): the result is unknown: $($_.Exception.Message -replace '\r?\n.*')" $next }
            # Task numbers are local to a node, and a site's address can move to another node.
            if ($Task.uuid -ne $uuid) { Stop-Operation 'no-response' "${what}: the result is unknown: the response came from another node" $next }
            if ($Task.version -ne $version) { $idle.Restart() }
        }
    }
    finally { Write-Progress -Activity 'Sanctum' -Completed }
    $Task.warnings | Where-Object { $_ } | Write-Warning
    if ($Task.state -eq 'done') { return }
    if ($Task.problem) { throw (ConvertTo-ErrorRecord $Task.problem) }
    Stop-Operation $Task.state "$($Task.what): $($Task.state)" $next
}

# Filters objects by name. As in other Get commands, only a name without * or ? must exist.
function Select-Name([object[]] $Objects, [string] $Pattern, [string] $Noun) {
    # An exact match selects only itself, because names can differ in case alone and can contain brackets.
    $found = @($Objects | Where-Object { $_.Name -ceq $Pattern })
    if ($found) { return $found }
    if ($Pattern -notmatch '[*?]') { Stop-Operation 'not-found' "$Noun $Pattern does not exist" 'omit -Name to list all' }
    $Objects | Where-Object { $_ -and $_.Name -like $Pattern }
}

#endregion
#region Connection and health

function Connect-Sanctum {
    <#
    .SYNOPSIS
    Connects to a host or a site. All other commands use the latest connection.
    .PARAMETER Server
    Host name or address, optionally with a port. The default port is 7260.
    .PARAMETER Token
    API token from `sanctum token create`, as a SecureString.
    .PARAMETER Fingerprint
    Accepted key fingerprints, from `sanctum host show`. Without any, this computer must trust the server's certificate.
    .PARAMETER San
    In a site, the host whose LUNs to manage.
    .PARAMETER TimeoutSec
    How long to wait for a task or a VM that makes no progress.
    .EXAMPLE
    Connect-Sanctum san1.example.com -Token (Read-Host 'API token' -AsSecureString)
    #>
    [CmdletBinding()]
    param(
        [Parameter(Position = 0)] [string] $Server,
        $Token,
        [string[]] $Fingerprint = @(),
        [string] $San,
        [int] $TimeoutSec = 600
    )
    # After a failure, later commands must not go to the previous server. A validation attribute would fail before this line.
    $script:Connection = $null
    Invoke-Operation {
        if (-not ($Token -is [securestring])) { Stop-Operation 'invalid-request' 'invalid -Token' 'give the API token as a SecureString' }
        if (-not $San -and $PSCmdlet.MyInvocation.BoundParameters.ContainsKey('San')) {
            Stop-Operation 'invalid-request' '-San is empty' 'give a host name, or omit -San'
        }
        if ($TimeoutSec -lt 1) { Stop-Operation 'invalid-request' "invalid -TimeoutSec $TimeoutSec" 'give 1 or more' }
        $address = $Server.Trim() -replace '^https://' -replace '/$'
        if ($address -match '^[0-9a-f]*:[0-9a-f]*:[0-9a-f:.]*$') { $address = "[$address]" }
        if ($address -notmatch '^([\w.-]+|\[[0-9a-f:.]+\])(:\d{1,5})?$') {
            Stop-Operation 'invalid-request' "invalid server $Server" 'use HOST, HOST:PORT or https://HOST:PORT'
        }
        if ($address -notmatch ':\d+$') { $address += ':7260' }
        [string[]] $keys = @($Fingerprint | ForEach-Object { ($_ -replace '[:\s]').ToLowerInvariant() })
        if (@($keys -notmatch '^[0-9a-f]{64}$').Count) {
            Stop-Operation 'invalid-request' 'invalid -Fingerprint' 'copy it from `sanctum host show`'
        }
        $link = @{ Server = $address; San = $San; TimeoutSec = $TimeoutSec; Client = [Sanctum.Client]::new($Token, $keys) }
        $link.Role = (Invoke-Api GET 'status' -San -Link $link).role
        $script:Connection = $link
    }
}

function Disconnect-Sanctum {
    <#
    .SYNOPSIS
    Forgets the connection and its token. The token stays valid.
    .EXAMPLE
    Disconnect-Sanctum
    #>
    [CmdletBinding()]
    param()
    $script:Connection = $null
}

function Get-SanctumHealth {
    <#
    .SYNOPSIS
    Gets the health status (ok, warning or critical) and the failing checks that are not muted.
    .EXAMPLE
    (Get-SanctumHealth).Checks | Format-List Message, Cause, Remedy
    #>
    [CmdletBinding()]
    [OutputType('Sanctum.Health')]
    param()
    Invoke-Operation {
        $health = Invoke-Api GET 'health'
        $checks = foreach ($check in $health.checks) {
            [pscustomobject] @{
                PSTypeName = 'Sanctum.HealthCheck'
                Severity   = $check.severity
                Name       = $check.name
                Host       = $check.host
                Subject    = $check.subject
                Message    = $check.message
                Cause      = $check.cause
                Remedy     = $check.remedy
                Since      = ([datetime] $check.since).ToLocalTime()
            }
        }
        [pscustomobject] @{ PSTypeName = 'Sanctum.Health'; Status = $health.status; Checks = @($checks) }
    }
}

#endregion
#region LUNs

function ConvertTo-Lun($Device) {
    $lun = [pscustomobject] @{
        PSTypeName = 'Sanctum.Lun'
        Name       = $Device.name
        Size       = [long] $(if ($Device.live) { $Device.live.size } else { $Device.size })
        Number     = $Device.lun.number
        Target     = $Device.lun.target
        Kind       = $Device.kind
        Path       = $Device.path
        Serial     = $Device.live.serial
        Clustered  = [bool] $Device.live.cluster
        Server     = $script:Connection.Server
        San        = $script:Connection.San
    }
    $lun.PSObject.TypeNames.Insert(1, 'Sanctum.SnapshotSource')
    $lun
}

function Get-SanctumLun {
    <#
    .SYNOPSIS
    Gets LUNs by the names of their devices. A device that is not a LUN has no Target and no Number.
    .PARAMETER Name
    Device name. Wildcards are allowed.
    .EXAMPLE
    Get-SanctumLun sql-* | Sort-Object Size
    #>
    [CmdletBinding()]
    [OutputType('Sanctum.Lun')]
    param([Parameter(Position = 0)] [ValidateNotNullOrEmpty()] [SupportsWildcards()] [string] $Name = '*')
    Invoke-Operation { Select-Name (Invoke-Api GET 'devices' -San) $Name 'LUN' | ForEach-Object { ConvertTo-Lun $_ } }
}

function New-SanctumLun {
    <#
    .SYNOPSIS
    Creates a thin image with its LUN, target and access rules, completely or not at all.
    .PARAMETER Size
    Size in bytes, such as 100GB.
    .PARAMETER Initiator
    Names of the allowed initiators.
    .PARAMETER Network
    Networks from which initiators may log in, such as 10.0.2.0/24.
    .PARAMETER Target
    IQN or alias of an existing target. By default, the LUN gets a new target.
    .PARAMETER Chap
    Creates a CHAP account. Only this command's output has its secret, in the property ChapCredential.
    .EXAMPLE
    New-SanctumLun data -Size 100GB -Initiator iqn.1991-05.com.microsoft:server1
    #>
    [CmdletBinding(SupportsShouldProcess)]
    [OutputType('Sanctum.Lun')]
    param(
        [Parameter(Mandatory, Position = 0)] [string] $Name,
        [Parameter(Mandatory)] [long] $Size,
        [ValidateNotNullOrEmpty()] [string[]] $Initiator = @(),
        [ValidateNotNullOrEmpty()] [string[]] $Network = @(),
        [ValidateNotNullOrEmpty()] [string] $Target,
        [switch] $Chap
    )
    Invoke-Operation {
        $body = @{ device = @{ name = $Name; backing = @{ kind = 'image'; size = $Size } }; initiators = @($Initiator); networks = @($Network) }
        $targets = @(Invoke-Api GET 'targets' -San)
        if ($Target) {
            $found = @($targets | Where-Object { $_.name -eq $Target -or $_.alias -eq $Target })
            if (-not $found) { Stop-Operation 'not-found' "target $Target does not exist" 'omit -Target to create a new target' }
            if ($found.Count -ne 1) { Stop-Operation 'not-found' "$($found.Count) targets are named $Target" 'give the IQN of the target' }
            $body.target = $found[0].name
        }
        else {
            # The same rule as in `sanctum lun create`: the new IQN starts like the first existing one.
            $prefix = (@($targets | ForEach-Object { $_.name }) + 'iqn.2026-11.local.sanctum' -like 'iqn.*')[0].Split(':')[0]
            $suffix = ($Name.ToLowerInvariant() -creplace '[^a-z0-9]+', '-').Trim('-')
            if (-not $suffix) { Stop-Operation 'invalid-request' "cannot generate an IQN from $Name" 'use ASCII letters or digits, or -Target' }
            $body.target = "${prefix}:$suffix"
            $body.new_target = @{ alias = $Name }
        }
        if ($Chap) { $body.chap = @{ user = $Name; new = $true } }
        if (-not (Confirm-Change "LUN $Name" "Create with $Size bytes in target $($body.target)")) { return }
        $created = Invoke-Api POST 'luns' $body -San
        Wait-Task $created.task -San
        $created.warnings | Write-Warning
        $lun = ConvertTo-Lun (Invoke-Api GET 'devices', $Name -San)
        if ($created.chap_secret) {
            $credential = [pscredential]::new($created.chap_user, [Net.NetworkCredential]::new('', [string] $created.chap_secret).SecurePassword)
            Add-Member -InputObject $lun -NotePropertyName ChapCredential -NotePropertyValue $credential
        }
        $lun
    }
}

function Resize-SanctumLun {
    <#
    .SYNOPSIS
    Enlarges a LUN, also while it is in use.
    .PARAMETER Size
    New size in bytes, such as 200GB. A LUN cannot shrink.
    .EXAMPLE
    Resize-SanctumLun data -Size 200GB
    #>
    [CmdletBinding(SupportsShouldProcess, DefaultParameterSetName = 'Name')]
    [OutputType('Sanctum.Lun')]
    param(
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'Name')] [string] $Name,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.Lun')] [psobject] $InputObject,
        [Parameter(Mandatory)] [long] $Size
    )
    process {
        Invoke-Operation {
            if ($InputObject) { $Name = $InputObject.Name }
            if (-not (Confirm-Change "LUN $Name" "Resize to $Size bytes")) { return }
            (Invoke-Api PATCH 'devices', $Name @{ size = $Size } -San).warning | Where-Object { $_ } | Write-Warning
            ConvertTo-Lun (Invoke-Api GET 'devices', $Name -San)
        }
    }
}

function Remove-SanctumLun {
    <#
    .SYNOPSIS
    Removes a LUN from its target. The target, the device and its data are kept.
    .PARAMETER DeleteData
    Also deletes the device and its image file. The device must have no snapshots, and be in no schedule.
    .EXAMPLE
    Get-SanctumLun test-* | Remove-SanctumLun -DeleteData -WhatIf
    #>
    [CmdletBinding(SupportsShouldProcess, ConfirmImpact = 'High', DefaultParameterSetName = 'Name')]
    param(
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'Name')] [string] $Name,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.Lun')] [psobject] $InputObject,
        [switch] $DeleteData
    )
    process {
        Invoke-Operation {
            if ($InputObject) { $Name = $InputObject.Name }
            # The request names the LUN by its number, which another device could take while the user is asked.
            $revision = (Invoke-Api GET 'status' -San).generation
            $lun = ConvertTo-Lun (Invoke-Api GET 'devices', $Name -San)
            if ($lun.Clustered) {
                Stop-Operation 'in-use' "cannot remove LUN ${Name}: a failover cluster uses it" (
                    "run ``sanctum cluster disk remove`` on a node, then ``sanctum device release $Name`` on the SAN")
            }
            if (-not $lun.Target -and -not $DeleteData) {
                Stop-Operation 'not-found' "device $Name is not a LUN of any target" 'add -DeleteData to delete the device and its data'
            }
            if ($DeleteData -and $lun.Kind -ne 'image') {
                Stop-Operation 'refused' "cannot delete the data of LUN ${Name}: it is not an image file" 'omit -DeleteData'
            }
            if ($DeleteData -and (Read-Snapshot 'LUN' $Name)) {
                Stop-Operation 'in-use' "cannot delete LUN ${Name}: it has snapshots" 'delete them first with Remove-SanctumSnapshot'
            }
            if ($DeleteData -and ($users = @(Invoke-Api GET 'schedules' -San | Where-Object { $_.schedule.devices -ccontains $Name }))) {
                Stop-Operation 'in-use' "cannot delete LUN ${Name}: schedule $($users[0].schedule.name) uses it" 'change or delete the schedule first'
            }
            $action = if ($DeleteData) { 'Remove, and delete the data' } else { 'Remove, and keep the data' }
            if (-not (Confirm-Change "LUN $Name" $action)) { return }
            if ($lun.Target) {
                $revision = (Invoke-Api DELETE 'targets', $lun.Target, 'luns', $lun.Number -Query "?expect=$revision" -San).generation
            }
            if (-not $DeleteData) { return }
            try { $null = Invoke-Api DELETE 'devices', $Name -Query "?delete_file=true&expect=$revision" -San }
            catch {
                if (-not $lun.Target) { throw }
                Stop-Operation $_.FullyQualifiedErrorId (
                    "LUN $($lun.Number) of $($lun.Target) was removed, but device $Name was not deleted: $($_.Exception.Message)")
            }
        }
    }
}

#endregion
#region Snapshots

# The type (LUN or VM) and the name of the object that a snapshot command was given.
function Resolve-Source($Object, [string] $Lun, [string] $VM) {
    if ($Lun) { return 'LUN', $Lun }
    if ($VM) { return 'VM', $VM }
    if ($Object.SourceType) { return $Object.SourceType, $Object.Source }
    if ($Object.PSObject.TypeNames -contains 'Sanctum.VM') { return 'VM', $Object.Name }
    'LUN', $Object.Name
}

function Get-SnapshotPath([string] $Type, [string] $Source) {
    if ($Type -eq 'VM') { 'cluster', 'machines', $Source, 'snapshots' } else { 'devices', $Source, 'snapshots' }
}

function Read-Snapshot([string] $Type, [string] $Source) {
    $snapshots = if ($Type -eq 'VM') { Invoke-Api GET (Get-SnapshotPath $Type $Source) }
    else { Invoke-Api GET 'snapshots' -Query "?device=$([Uri]::EscapeDataString($Source))" -San }
    foreach ($snapshot in $snapshots) {
        [pscustomobject] @{
            PSTypeName  = 'Sanctum.Snapshot'
            Name        = $snapshot.name
            Source      = $Source
            SourceType  = $Type
            Created     = ([datetime] $snapshot.created).ToLocalTime()
            State       = if ($Type -eq 'LUN') { $snapshot.state } elseif ($snapshot.problem) { 'unusable' } else { 'complete' }
            Problem     = if ($Type -eq 'LUN') { $snapshot.reason } else { $snapshot.problem }
            Consistency = $snapshot.consistency
            Schedule    = $snapshot.schedule
            Server      = $script:Connection.Server
            San         = if ($Type -eq 'LUN') { $script:Connection.San } else { $null }
        }
    }
}

function Get-SanctumSnapshot {
    <#
    .SYNOPSIS
    Gets the snapshots of a LUN or a VM.
    .PARAMETER Name
    Snapshot name. Wildcards are allowed.
    .EXAMPLE
    Get-SanctumLun | Get-SanctumSnapshot nightly-*
    #>
    [CmdletBinding(DefaultParameterSetName = 'Lun')]
    [OutputType('Sanctum.Snapshot')]
    param(
        [Parameter(Position = 0)] [ValidateNotNullOrEmpty()] [SupportsWildcards()] [string] $Name = '*',
        [Parameter(Mandatory, ParameterSetName = 'Lun')] [string] $Lun,
        [Parameter(Mandatory, ParameterSetName = 'VM')] [string] $VM,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.SnapshotSource')] [psobject] $InputObject
    )
    process {
        Invoke-Operation {
            $type, $source = Resolve-Source $InputObject $Lun $VM
            # The list of snapshots is also empty for a device that does not exist.
            if ($Lun) { $null = Invoke-Api GET 'devices', $Lun -San }
            Select-Name (Read-Snapshot $type $source) $Name "$type ${source}: snapshot"
        }
    }
}

function New-SanctumSnapshot {
    <#
    .SYNOPSIS
    Takes a snapshot of a LUN or a VM. Objects from the pipeline get their snapshots one after the other.
    .PARAMETER Name
    Snapshot name: letters, digits, "-", "_" and ".". The default is the time in UTC.
    .PARAMETER Lun
    Device names. Several form a consistency group: their snapshots show the same moment.
    .EXAMPLE
    Get-SanctumVM | New-SanctumSnapshot before-upgrade
    #>
    [CmdletBinding(SupportsShouldProcess, DefaultParameterSetName = 'Lun')]
    [OutputType('Sanctum.Snapshot')]
    param(
        [Parameter(Position = 0)] [ValidateNotNullOrEmpty()]
        [string] $Name = [datetime]::UtcNow.ToString('yyyyMMdd-HHmmss', [cultureinfo]::InvariantCulture),
        [Parameter(Mandatory, ParameterSetName = 'Lun')] [string[]] $Lun,
        [Parameter(Mandatory, ParameterSetName = 'VM')] [string] $VM,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.SnapshotSource')] [psobject] $InputObject
    )
    process {
        Invoke-Operation {
            $type, $sources = if ($Lun) { 'LUN', $Lun } else { Resolve-Source $InputObject '' $VM }
            # The service stores spaces as "-".
            $Name = $Name.Trim() -replace '\s+', '-'
            if (-not (Confirm-Change "$type $($sources -join ', ')" "Take snapshot $Name")) { return }
            if ($type -eq 'VM') { Wait-Task (Invoke-Api POST (Get-SnapshotPath $type $sources) @{ name = $Name }) }
            else { Wait-Task (Invoke-Api POST 'snapshots' @{ name = $Name; devices = [string[]] $sources } -San) -San }
            $sources | ForEach-Object { Read-Snapshot $type $_ } | Where-Object { $_.Name -ceq $Name }
        }
    }
}

function Restore-SanctumSnapshot {
    <#
    .SYNOPSIS
    Rolls a LUN without sessions, or a stopped VM, back to a snapshot. The current data goes into a safety snapshot first.
    .EXAMPLE
    Restore-SanctumSnapshot before-upgrade -VM web
    #>
    [CmdletBinding(SupportsShouldProcess, ConfirmImpact = 'High', DefaultParameterSetName = 'Lun')]
    param(
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'Lun')]
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'VM')] [string] $Name,
        [Parameter(Mandatory, ParameterSetName = 'Lun')] [string] $Lun,
        [Parameter(Mandatory, ParameterSetName = 'VM')] [string] $VM,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.Snapshot')] [psobject] $InputObject
    )
    process {
        Invoke-Operation {
            if ($InputObject) { $Name = $InputObject.Name }
            $type, $source = Resolve-Source $InputObject $Lun $VM
            if (-not (Confirm-Change "$type $source" "Roll back to snapshot $Name")) { return }
            $onSan = $type -eq 'LUN'
            Wait-Task (Invoke-Api POST ((Get-SnapshotPath $type $source) + $Name + 'rollback') -San:$onSan) -San:$onSan
        }
    }
}

function Remove-SanctumSnapshot {
    <#
    .SYNOPSIS
    Deletes a snapshot of a LUN or a VM.
    .EXAMPLE
    Get-SanctumSnapshot -Lun data | Where-Object Created -lt (Get-Date).AddDays(-30) | Remove-SanctumSnapshot
    #>
    [CmdletBinding(SupportsShouldProcess, ConfirmImpact = 'High', DefaultParameterSetName = 'Lun')]
    param(
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'Lun')]
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'VM')] [string] $Name,
        [Parameter(Mandatory, ParameterSetName = 'Lun')] [string] $Lun,
        [Parameter(Mandatory, ParameterSetName = 'VM')] [string] $VM,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.Snapshot')] [psobject] $InputObject
    )
    process {
        Invoke-Operation {
            if ($InputObject) { $Name = $InputObject.Name }
            $type, $source = Resolve-Source $InputObject $Lun $VM
            if (-not (Confirm-Change "$type $source" "Delete snapshot $Name")) { return }
            $path = (Get-SnapshotPath $type $source) + $Name
            if ($type -eq 'VM') { Wait-Task (Invoke-Api DELETE $path) } else { $null = Invoke-Api DELETE $path -San }
        }
    }
}

#endregion
#region VMs

function ConvertTo-VM($Machine) {
    $vm = [pscustomobject] @{
        PSTypeName     = 'Sanctum.VM'
        Name           = $Machine.role
        State          = $Machine.state
        Node           = $Machine.node
        ProcessorCount = $Machine.machine.processors
        Memory         = [long] $Machine.machine.memory * 1MB
        Disks          = @($Machine.disks)
        Tags           = @($Machine.tags | Where-Object { $_ })
        Notes          = $Machine.notes
        Server         = $script:Connection.Server
    }
    $vm.PSObject.TypeNames.Insert(1, 'Sanctum.SnapshotSource')
    $vm
}

function Read-Machine([string] $Name) {
    Invoke-Api GET 'cluster', 'machines', $Name
}

# Polls a VM until Done is true for it. Failed must hold for some seconds, because a VM first shows its earlier state.
function Wait-Machine([string] $Name, [string] $Action, [scriptblock] $Done, [scriptblock] $Failed = { $false }) {
    $idle = [Diagnostics.Stopwatch]::StartNew()
    $failing = [Diagnostics.Stopwatch]::StartNew()
    $next = "check it with ``sanctum vm show $Name``"
    while ($true) {
        $machine = Read-Machine $Name
        if (& $Done $machine) { return $machine }
        $hasFailed = & $Failed $machine
        if (-not $hasFailed) { $failing.Restart() }
        # The node cancels a migration that stalls.
        if ($machine.guest.progress) { $idle.Restart() }
        $status = (@("it is $($machine.state)", $machine.why, $machine.waits.why) | Where-Object { $_ }) -join ': '
        $isLate = $idle.Elapsed.TotalSeconds -gt $script:Connection.TimeoutSec
        if ($hasFailed -and ($isLate -or $failing.Elapsed.TotalSeconds -gt 5)) {
            $role = (Invoke-Api GET 'cluster').roles | Where-Object { $_.name -ceq $machine.role }
            if ($Action -eq 'migrate' -and $role.stayed) { $status = $role.stayed }
            Stop-Operation 'failed' "cannot $Action VM ${Name}: $status" $next
        }
        if ($isLate) { Stop-Operation 'timed-out' "timed out waiting to $Action VM ${Name}: $status; the cluster keeps trying" $next }
        Start-Sleep -Milliseconds 250
    }
}

function Get-SanctumVM {
    <#
    .SYNOPSIS
    Gets the VMs of the cluster.
    .PARAMETER Name
    VM name. Wildcards are allowed.
    .EXAMPLE
    Get-SanctumVM | Where-Object Tags -contains office
    #>
    [CmdletBinding()]
    [OutputType('Sanctum.VM')]
    param([Parameter(Position = 0)] [ValidateNotNullOrEmpty()] [SupportsWildcards()] [string] $Name = '*')
    Invoke-Operation { Select-Name (Invoke-Api GET 'cluster', 'machines' | ForEach-Object { ConvertTo-VM $_ }) $Name 'VM' }
}

function New-SanctumVM {
    <#
    .SYNOPSIS
    Creates a stopped VM with empty pool disks, or as a clone of a template or another VM.
    .PARAMETER DiskSize
    Size of each disk in bytes, such as 40GB.
    .PARAMETER Iso
    Installer in the ISO library.
    .PARAMETER Bridge
    Bridge for each NIC.
    .PARAMETER OS
    Hardware preset.
    .PARAMETER Pool
    Pool for the disks. The default is the only pool.
    .PARAMETER Template
    Template or VM to clone.
    .PARAMETER Memory
    Memory in bytes, such as 4GB.
    .EXAMPLE
    New-SanctumVM web -DiskSize 20GB -Memory 1GB -Bridge br0 -Iso debian.iso | Start-SanctumVM
    #>
    [CmdletBinding(SupportsShouldProcess, DefaultParameterSetName = 'Empty')]
    [OutputType('Sanctum.VM')]
    param(
        [Parameter(Mandatory, Position = 0)] [string] $Name,
        [Parameter(Mandatory, ParameterSetName = 'Empty')] [long[]] $DiskSize,
        [Parameter(ParameterSetName = 'Empty')] [ValidateNotNullOrEmpty()] [string] $Iso,
        [Parameter(ParameterSetName = 'Empty')] [ValidateNotNullOrEmpty()] [string[]] $Bridge = @(),
        [Parameter(ParameterSetName = 'Empty')] [ValidateSet('linux', 'windows', 'windows11')] [string] $OS,
        [Parameter(ParameterSetName = 'Empty')] [ValidateNotNullOrEmpty()] [string] $Pool,
        [Parameter(Mandatory, ParameterSetName = 'Clone')] [string] $Template,
        [ValidateRange(1MB, 1PB)] [long] $Memory,
        [ValidateRange(1, 65535)] [int] $ProcessorCount
    )
    Invoke-Operation {
        $machine = @{ name = $Name }
        if ($Memory) { $machine.memory = [long] [Math]::Ceiling($Memory / 1MB) }
        if ($ProcessorCount) { $machine.processors = $ProcessorCount }
        if (-not (Confirm-Change "VM $Name" 'Create')) { return }
        if ($Template) { Wait-Task (Invoke-Api POST 'cluster', 'machines', $Template, 'clones' $machine) }
        else {
            $machine.offline = $true
            $machine.cards = @($Bridge | ForEach-Object { @{ bridge = $_ } })
            if ($Iso) { $machine.optical = @($Iso) }
            $body = @{ machine = $machine; new_disks = @($DiskSize) }
            if ($OS) { $body.os = $OS.ToLowerInvariant() }
            if ($Pool) { $body.pool = $Pool }
            Wait-Task (Invoke-Api POST 'cluster', 'vm-creations' $body)
        }
        ConvertTo-VM (Read-Machine $Name)
    }
}

function Start-SanctumVM {
    <#
    .SYNOPSIS
    Starts a VM, and waits until it runs. If no node can run it, the command fails, but the start stays pending until Stop-SanctumVM.
    .EXAMPLE
    Get-SanctumVM web* | Start-SanctumVM
    #>
    [CmdletBinding(SupportsShouldProcess, DefaultParameterSetName = 'Name')]
    [OutputType('Sanctum.VM')]
    param(
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'Name')] [string] $Name,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.VM')] [psobject] $InputObject
    )
    process {
        Invoke-Operation {
            if ($InputObject) { $Name = $InputObject.Name }
            if (-not (Confirm-Change "VM $Name" 'Start')) { return }
            # The request also accepts roles that are not VMs.
            $null = Read-Machine $Name
            $null = Invoke-Api POST 'cluster', 'roles', $Name, 'start'
            $cannotRun = { $args[0].state -eq 'failed' -or $args[0].why -like 'no node can run*' }
            $machine = Wait-Machine $Name 'start' { $args[0].state -in 'online', 'paused' } $cannotRun
            if ($machine.state -eq 'paused') { Stop-Operation 'refused' "VM $Name is paused" "run ``sanctum vm resume $Name``" }
            ConvertTo-VM $machine
        }
    }
}

function Stop-SanctumVM {
    <#
    .SYNOPSIS
    Shuts a VM down, and waits until it is off. The cluster powers off a guest that exceeds the VM's timeout.
    .PARAMETER TurnOff
    Powers the VM off at once. Unsaved data in the guest is lost.
    .EXAMPLE
    Stop-SanctumVM web -Confirm:$false
    #>
    [CmdletBinding(SupportsShouldProcess, ConfirmImpact = 'High', DefaultParameterSetName = 'Name')]
    [OutputType('Sanctum.VM')]
    param(
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'Name')] [string] $Name,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.VM')] [psobject] $InputObject,
        [switch] $TurnOff
    )
    process {
        Invoke-Operation {
            if ($InputObject) { $Name = $InputObject.Name }
            $action, $ending = if ($TurnOff) { 'Power off', 'switch-off' } else { 'Shut down', 'shut-down' }
            if (-not (Confirm-Change "VM $Name" $action)) { return }
            $null = Invoke-Api POST 'cluster', 'machines', $Name, 'end' @{ ending = $ending }
            ConvertTo-VM (Wait-Machine $Name 'stop' { $args[0].state -eq 'offline' })
        }
    }
}

function Move-SanctumVM {
    <#
    .SYNOPSIS
    Live-migrates a running VM, and waits until it runs on the destination.
    .PARAMETER Node
    Destination. By default, the cluster chooses one.
    .EXAMPLE
    Get-SanctumVM | Where-Object Node -eq node1 | Move-SanctumVM -Node node2
    #>
    [CmdletBinding(SupportsShouldProcess, DefaultParameterSetName = 'Name')]
    [OutputType('Sanctum.VM')]
    param(
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'Name')] [string] $Name,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.VM')] [psobject] $InputObject,
        [ValidateNotNullOrEmpty()] [string] $Node
    )
    process {
        Invoke-Operation {
            if ($InputObject) { $Name = $InputObject.Name }
            $before = Read-Machine $Name
            $isSettled = { $args[0].state -in 'online', 'paused' -and -not $args[0].moves_to -and -not $args[0].waits.to }
            if ($Node -and $before.node -eq $Node -and (& $isSettled $before)) { return ConvertTo-VM $before }
            if (-not (Confirm-Change "VM $Name" "Migrate to $(if ($Node) { $Node } else { 'another node' })")) { return }
            $null = Invoke-Api POST 'cluster', 'roles', $Name, 'move' @{ to = $(if ($Node) { $Node } else { $null }) }
            $hasArrived = {
                (& $isSettled $args[0]) -and $(if ($Node) { $args[0].node -eq $Node } else { $args[0].node -ne $before.node })
            }
            ConvertTo-VM (Wait-Machine $Name 'migrate' $hasArrived { (& $isSettled $args[0]) -or $args[0].state -in 'failed', 'offline' })
        }
    }
}

function Remove-SanctumVM {
    <#
    .SYNOPSIS
    Deletes a stopped VM. Its disks are kept.
    .PARAMETER DeleteData
    Also deletes the VM's own pool disks and their snapshots.
    .EXAMPLE
    Remove-SanctumVM web -DeleteData
    #>
    [CmdletBinding(SupportsShouldProcess, ConfirmImpact = 'High', DefaultParameterSetName = 'Name')]
    param(
        [Parameter(Mandatory, Position = 0, ParameterSetName = 'Name')] [string] $Name,
        [Parameter(Mandatory, ValueFromPipeline, ParameterSetName = 'Object')] [PSTypeName('Sanctum.VM')] [psobject] $InputObject,
        [switch] $DeleteData
    )
    process {
        Invoke-Operation {
            if ($InputObject) { $Name = $InputObject.Name }
            # The request also accepts roles that are not VMs.
            $null = Read-Machine $Name
            $action = if ($DeleteData) { 'Delete with its disks and snapshots' } else { 'Delete, and keep its disks' }
            if (-not (Confirm-Change "VM $Name" $action)) { return }
            if ($DeleteData) { Wait-Task (Invoke-Api POST 'cluster', 'machines', $Name, 'destroy') }
            else { $null = Invoke-Api DELETE 'cluster', 'roles', $Name }
        }
    }
}

#endregion
