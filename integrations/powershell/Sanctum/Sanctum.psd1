# SPDX-License-Identifier: MIT OR Apache-2.0
@{
    RootModule           = 'Sanctum.psm1'
    ModuleVersion        = '0.2.0'
    GUID                 = '6df9b455-c5f9-4e6d-aacd-c71e1ff9d5d3'
    Author               = 'The Sanctum authors'
    Copyright            = 'MIT OR Apache-2.0'
    Description          = 'Manages the LUNs, snapshots, VMs and health of Sanctum through its API.'
    PowerShellVersion    = '5.1'
    CompatiblePSEditions = @('Desktop', 'Core')
    FunctionsToExport    = @(
        'Connect-Sanctum', 'Disconnect-Sanctum', 'Get-SanctumHealth',
        'Get-SanctumLun', 'New-SanctumLun', 'Resize-SanctumLun', 'Remove-SanctumLun',
        'Get-SanctumSnapshot', 'New-SanctumSnapshot', 'Restore-SanctumSnapshot', 'Remove-SanctumSnapshot',
        'Get-SanctumVM', 'New-SanctumVM', 'Start-SanctumVM', 'Stop-SanctumVM', 'Move-SanctumVM', 'Remove-SanctumVM'
    )
    CmdletsToExport      = @()
    VariablesToExport    = @()
    AliasesToExport      = @()
}
